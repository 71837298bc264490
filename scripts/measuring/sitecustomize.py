"""Starts coverage.py in each Python process that has this directory in PYTHONPATH."""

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
