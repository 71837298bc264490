"""What a user does on the pages."""

from urllib.parse import quote

from axe_playwright_python.sync_playwright import Axe
from playwright import sync_api
from playwright.sync_api import Locator, Page

from tests.support.clients.console import ServedConsole


class _Assertions:
    """Playwright's assertions, which also wait until the locator matches only one element.

    Playwright fails at once if there are several, but a page on a busy machine passes through such states.
    """

    def __init__(self, actual: Locator | Page) -> None:
        self._actual = actual

    def __getattr__(self, name: str):
        def check(*arguments, **options) -> None:
            assertion = getattr(sync_api.expect(self._actual), name)
            try:
                assertion(*arguments, **options)
            except AssertionError as error:
                if "strict mode violation" not in str(error):
                    raise
                sync_api.expect(self._actual).to_have_count(1)
                assertion(*arguments, **options)

        return check


expect = _Assertions


def visit(page: Page, console: ServedConsole, key: str | bytes = "") -> None:
    """Open the page of keys, and then a key. Returns when the page is live."""
    page.goto(console.address_of("keys"))
    expect(page.get_by_role("status")).to_have_text("Live")
    if key:
        page.goto(f"http://{console.authority}/console/#/keys?key={quote(key)}")
        expect(page.locator("key-view .facts")).to_be_visible()


def open_page(page: Page, name: str) -> None:
    """Follow a link of the sidebar."""
    page.get_by_role("navigation").get_by_role("link", name=name, exact=True).click()


def check_layout(page: Page) -> None:
    """Fail if axe-core has a finding, or if the page is wider than the window."""
    page.wait_for_function("() => document.getAnimations().length === 0")
    found = Axe().run(page)
    assert not found.violations_count, found.generate_report()
    too_wide = "(panes) => panes.some((pane) => pane.scrollWidth > pane.clientWidth)"
    assert not page.locator("html, main, .detail-pane, dialog").evaluate_all(too_wide)


def use_dark_phone(page: Page) -> None:
    page.emulate_media(color_scheme="dark")
    page.set_viewport_size({"width": 360, "height": 640})


def check_layouts(page: Page) -> None:
    """Check a dark phone, and then a light desktop."""
    use_dark_phone(page)
    check_layout(page)
    page.emulate_media(color_scheme="light")
    page.set_viewport_size({"width": 1280, "height": 800})
    check_layout(page)


def press(page: Page, *labels: str) -> None:
    """Press buttons. While a dialog is open, they are those of the dialog."""
    within = page.locator("dialog[open], body:not(:has(dialog))")  # a closed one is removed a moment later
    for label in labels:
        within.get_by_role("button", name=label, exact=True).click()


def save(page: Page) -> None:
    """Save the open editor."""
    press(page, "Review and save", "Save")
    expect(page.locator("key-editor")).to_have_count(0)


def rows(page: Page) -> Locator:
    """Return the visible rows of the tree. The text of a branch ends with the number of its keys."""
    return page.locator("key-tree .row")


def row(page: Page, name: str) -> Locator:
    return rows(page).filter(has=page.get_by_text(name, exact=True))


def editor(page: Page) -> Locator:
    return page.get_by_role("textbox", name="Value")


def value(page: Page) -> Locator:
    return page.locator("pre.value")


def log_in(page: Page, user: str, password: str) -> None:
    page.get_by_label("User", exact=True).fill(user)
    page.get_by_label("Password").fill(password)
    press(page, "Log in")
