"""Which Python runs the servers of the benchmarks."""

import sys
import sysconfig

import pytest
from bench.harness import pythons, servers

pytestmark = pytest.mark.long


def test_a_python_describes_itself():
    python = pythons.inspected(sys.executable)
    assert str(python).endswith(f"optimized CPython {sysconfig.get_python_version()}")
    assert python.suffix == sysconfig.get_config_var("EXT_SUFFIX")


@pytest.mark.parametrize(
    ("facts", "is_chosen"),
    [
        (("CPython", (3, 11), True, True), True),
        (("CPython", (3, 10), True, True), False),
        (("CPython", (3, 13), False, True), False),
        (("CPython", (3, 13), True, False), False),
        (("PyPy", (3, 11), True, True), False),
    ],
)
def test_the_systems_python_must_be_supported_and_optimized_and_have_headers(tmp_path, facts, is_chosen):
    system = tmp_path / "python3"
    system.write_text(f'#!/bin/sh\necho "{(*facts, ".so")}"\n')
    system.chmod(0o755)
    assert pythons.for_compiled_server(str(system)) == (str(system) if is_chosen else sys.executable)


def test_a_system_without_python_uses_the_projects(tmp_path):
    assert pythons.for_compiled_server(str(tmp_path / "python3")) == sys.executable


def test_a_package_runs_on_the_python_that_can_load_its_compiled_modules(tmp_path, monkeypatch):
    (python := tmp_path / "python").symlink_to(sys.executable)
    monkeypatch.setattr(servers, "COMPILED_PYTHON", python)
    (modules := tmp_path / "kvorum" / "raft").mkdir(parents=True)
    (modules / "core.cpython-39-x86_64-linux-gnu.so").touch()
    assert servers.python_of(tmp_path) == sys.executable
    (modules / f"core{sysconfig.get_config_var('EXT_SUFFIX')}").touch()
    assert str(python) in servers.kvorum("compiled", tmp_path).program.command
