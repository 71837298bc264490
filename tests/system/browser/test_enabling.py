"""The advice of the Users page to turn authentication on."""

from pathlib import Path

from playwright.sync_api import Page

from tests.support import process
from tests.support.certificates import Authority
from tests.support.clients.console import Console
from tests.support.process import Member
from tests.system.browser.steps import expect, open_page, press


def test_the_page_names_a_certificate_that_would_be_locked_out(page: Page, tmp_path: Path) -> None:
    authority, name = Authority(tmp_path), "<b>kube-apiserver"
    pair = authority.issue("api", common_name=name)
    flags = [f"--cert-file={pair.cert}", f"--key-file={pair.key}", f"--trusted-ca-file={authority.path}"]
    flags.append("--client-cert-auth")
    with (
        Member(process.kvorum(), tmp_path / "m.etcd", flags=flags, client_scheme="https") as member,
        Console("--endpoints", member.url, *authority.ctl_flags(pair)) as console,
    ):
        page.goto(console.address_of("keys"))
        open_page(page, "Users")
        advice = page.locator(".advice")
        expect(advice).to_contain_text(f"{name}: no user has this name")
        expect(advice).not_to_contain_text("auth enable")
        console.call("add_user", user=name)
        console.call("grant_role", user=name, role="root")
        press(page, "Reload")
        expect(advice).to_contain_text(" auth enable")
