"""Files that a person edits or writes, and then imports."""

from pathlib import Path

from playwright.sync_api import Page

from kvorum.client import EVERYTHING, Client, Put
from tests.console.keys.test_bulk import store
from tests.support.clients.console import Console
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member
from tests.system.browser.keys.test_bulk import box
from tests.system.browser.steps import check_layout, expect, press, use_dark_phone, visit


def preview(page: Page, file: Path, text: str) -> None:
    file.write_text(text, "utf-8-sig", newline="\r\n")  # as Notepad saves it
    page.get_by_label("File from").set_input_files(file)
    press(page, "Preview")


def test_typed_text_is_stored_as_text_or_refused(
    page: Page, console: Console, client: Client, member: Member, tmp_path: Path
) -> None:
    revision = client.txn(then=[Put("binary", b"\xfe\0\1"), Put("color", "grün")]).revision
    response = Etcdctl(member.endpoint).run("get", "color", "-w", "json").stdout
    visit(page, console)
    press(page, "Select")
    box(page, "All keys").check()
    with page.expect_download() as download:
        press(page, "Export")
    expect(page.get_by_role("alert")).to_contain_text(f"2 keys as of revision {revision}")
    exported = Path(download.value.path()).read_text("utf-8")
    press(page, "Close", "Import…")
    box(page, "Overwrite keys that exist").check()
    for old, typed, text in (("/gAB", "true", exported), ("Z3LDvG4=", "8080", response)):
        preview(page, tmp_path / "keys", text.replace(old, typed))
        expect(page.locator("dialog")).to_contain_text(f"the value '{typed}' in")
    preview(page, tmp_path / "keys", exported.replace("grün", "blue"))
    press(page, "Import 1 key", "Close")
    assert [kv.value for kv in client.range(EVERYTHING)] == [b"\xfe\0\1", b"blue"]


def test_the_example_can_be_imported(page: Page, console: Console, client: Client, tmp_path: Path) -> None:
    use_dark_phone(page)
    visit(page, console)
    press(page, "Import…")
    check_layout(page)
    preview(page, tmp_path / "keys", page.locator("dialog pre").inner_text())
    press(page, "Import 2 keys", "Close")
    assert store(client) == {"app/color": "blue", "app/port": "8080"}
