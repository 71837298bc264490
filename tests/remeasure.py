"""A pytest plugin that runs a test again if it has exceeded a limit of CPU time, and for no other failure.

The speed of a busy machine changes from one moment to the next, and the kernel's time for new memory counts
as the thread's own. Such noise only ever adds time, whereas code that does too much work does so in each run.
"""

from collections.abc import Generator
from typing import Final

import pytest

ATTEMPTS: Final = 3
_EXCEEDED: Final = pytest.StashKey[int]()
_IS_DUE: Final = pytest.StashKey[bool]()


class CpuTimeError(AssertionError):
    """Some work took more processor time than allowed."""


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Do not count an attempt as failed if another one follows."""
    report = yield
    exceeded = item.stash.get(_EXCEEDED, 0) + 1
    if call.excinfo and call.excinfo.errisinstance(CpuTimeError) and exceeded < ATTEMPTS:
        item.stash[_EXCEEDED] = exceeded
        item.stash[_IS_DUE] = True
        report.outcome = "remeasured"
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, None, None]:
    """End all fixtures after such an attempt, because a shared member still has its keys."""
    yield
    if _EXCEEDED in item.stash:
        item.session._setupstate.teardown_exact(None)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Start the next attempt."""
    result = yield
    if item.stash.get(_IS_DUE, False):
        item.stash[_IS_DUE] = False
        item.ihook.pytest_runtest_protocol(item=item, nextitem=None)
    return result


def pytest_report_teststatus(report: pytest.TestReport) -> tuple[str, str, str] | None:
    """Show the repetitions in the summary."""
    return ("remeasured", "r", "REMEASURED") if report.outcome == "remeasured" else None
