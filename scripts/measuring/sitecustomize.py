"""Starts coverage.py in each Python process that has this directory in PYTHONPATH.

The workers of pytest, members and their helper processes are measured too. A process saves its data when it
exits or sends itself a signal, as a member does after SIGTERM. The data is lost if another process kills it,
or if the size of its files is limited. Lines are also missing while a test counts them with its own trace
function.
"""

import os
import resource

import coverage

_TEST = b"PYTEST_CURRENT_TEST"
_measurement = coverage.process_startup()
_kill, _putenv = os.kill, os.putenv


def _save_if_possible() -> None:
    """Save, unless a test has limited the size of files. The error would change the output."""
    if resource.getrlimit(resource.RLIMIT_FSIZE)[0] == resource.RLIM_INFINITY:
        coverage.Coverage.save(_measurement)


def _save_and_kill(pid: int, number: int) -> None:
    """Save first, because a member ends by sending itself a signal that has no handler."""
    if pid == os.getpid() and number:
        _measurement.save()
    _kill(pid, number)


def _follow_test(name: bytes, value: bytes) -> None:
    """Name the context after the running test. pytest sets this variable, and so does a forked member."""
    _putenv(name, value)
    if name == _TEST:
        _measurement.switch_context(value.decode())


if _measurement:
    _measurement.save = _save_if_possible
    os.kill = _save_and_kill
    if os.environ.get("COVERAGE_BY_TEST"):
        os.putenv = _follow_test
        _measurement.switch_context(os.environb.get(_TEST, b"").decode())
