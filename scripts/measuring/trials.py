"""Runs the tests of the working directory in a fork, within limits. A fork saves the imports of the tools."""

import json
import os
import resource
import runpy
import signal
import sys
import time
from collections.abc import Generator
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import grpc  # noqa: F401 - once for all forks
import psutil
import pytest
from hypothesis import Phase, settings, strategies
from hypothesis.internal.conjecture import providers

_TEST_CPU_SECONDS = 8
_PROCESS_CPU_SECONDS = 120
_HANG_SECONDS = 30
_HEAP_BYTES = 4 << 30
_RESULTS = Path("results.jsonl")


def _cost() -> float:
    """Return the CPU time of this process and its descendants, plus a tenth of the clock for waiting."""
    seconds = time.process_time() + sum(os.times()[2:4]) + time.monotonic() / 10
    for child in psutil.Process().children(recursive=True):
        with suppress(psutil.Error):
            seconds += sum(child.cpu_times()[:4])
    return seconds


def _record(test: str, cost: float | None) -> None:
    with _RESULTS.open("a") as results:
        print(json.dumps([test, cost]), file=results)


class _Plugin:
    def __init__(self, measures: bool) -> None:
        self._measures = measures
        self._passed = True

    def pytest_sessionstart(self) -> None:
        """Let Hypothesis try the same examples in each run, without shrinking them."""
        phases = (Phase.explicit, Phase.generate)
        settings.register_profile("same", settings(), derandomize=True, database=None, phases=phases)
        settings.load_profile("same")
        # It would also draw the constants of the imported modules, which differ from run to run.
        providers._get_local_constants = lambda: providers._local_constants

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._passed &= report.passed
        if report.failed and not self._measures:
            os._exit(1)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        _record(item.nodeid, None)
        self._passed, start = True, _cost() if self._measures else 0
        if not self._measures:
            signal.alarm(_HANG_SECONDS)
        result = yield
        if self._passed:
            _record(item.nodeid, max(0, _cost() - start) if self._measures else 0)
        return result

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self) -> Generator[None, object, object]:
        signal.setitimer(signal.ITIMER_PROF, _TEST_CPU_SECONDS, 1)
        try:
            return (yield)
        finally:
            signal.setitimer(signal.ITIMER_PROF, 0)


def _run_here(tests: list[str], temporary: str, coverage_settings: Path | None) -> None:
    os.setsid()
    log = os.open(
        "../measuring.log" if coverage_settings else os.devnull, os.O_WRONLY | os.O_CREAT | os.O_TRUNC
    )
    os.dup2(log, 1)
    os.dup2(log, 2)
    resource.setrlimit(resource.RLIMIT_DATA, (_HEAP_BYTES, _HEAP_BYTES))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    path = [os.path.abspath("src"), os.getcwd()]
    sys.path[:0] = path
    if coverage_settings:
        path += [os.path.dirname(__file__), os.environ["PYTHONPATH"]]
        os.environ.update(COVERAGE_PROCESS_START=str(coverage_settings), COVERAGE_BY_TEST="1")
        runpy.run_path(str(Path(__file__).with_name("sitecustomize.py")))
        signal.signal(signal.SIGPROF, lambda *_: pytest.fail("too costly to run for each mutant"))
        options = [f"--timeout={_HANG_SECONDS}", "--continue-on-collection-errors"]
    else:
        resource.setrlimit(resource.RLIMIT_CPU, (_PROCESS_CPU_SECONDS, _PROCESS_CPU_SECONDS))
        signal.alarm(_HANG_SECONDS)
        options = ["--timeout=0"]  # the signals have no handler, so they also end a loop in C
    os.environ.update(PYTHONPATH=os.pathsep.join(path), PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    options += ["-p", "pytest_timeout", "--assert=plain", "--tb=line", f"--basetemp={temporary}/tests"]
    pytest.main([*options, *tests], plugins=[_Plugin(bool(coverage_settings))])


def run(tests: list[str], coverage_settings: Path | None = None) -> dict[str, float | None]:
    """Return the cost of each test that began, or None if it did not pass.

    Without ``coverage_settings``, the costs are zero, and the first failure ends the run.
    """
    strategies.text().validate()  # its table of characters would use up the CPU time of a test
    _RESULTS.write_text("")
    with TemporaryDirectory(ignore_cleanup_errors=True) as temporary:
        if not (pid := os.fork()):
            try:
                _run_here(tests, temporary, coverage_settings)
            finally:
                os._exit(0)
        try:
            os.waitpid(pid, 0)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(pid, signal.SIGKILL)  # what the tests have left running
    return dict(map(json.loads, _RESULTS.read_text().splitlines()))
