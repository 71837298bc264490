"""A browser, a member and a console, shared by the tests of this package."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, expect, sync_playwright

from tests.console.conftest import client as client
from tests.console.conftest import console as console
from tests.console.conftest import leasing as leasing
from tests.support import peers, process
from tests.support.process import Member
from tests.support.waiting import WAIT_SECONDS


@pytest.fixture(scope="package")
def browser() -> Iterator[Browser]:
    path = peers.program("chromium")
    expect.set_options(timeout=1000 * WAIT_SECONDS)
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=path)


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    """A page in a new profile. The test fails after an uncaught exception, or a violation of the policy."""
    faults: list[str] = []
    with browser.new_context(permissions=["clipboard-read", "clipboard-write"]) as context:
        context.on("weberror", lambda fault: faults.append(str(fault.error.stack)))
        context.on("console", lambda line: faults.append(line.text))
        yield context.new_page()
    assert not [fault for fault in faults if not fault.startswith("Failed to load resource")]


@pytest.fixture(scope="package")
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Member]:
    with Member(process.kvorum(), tmp_path_factory.mktemp("browser") / "member.etcd") as started:
        yield started
