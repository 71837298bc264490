"""Which Python runs the servers of the benchmarks."""

import sys
import sysconfig

import pytest
from bench.harness import report, servers

pytestmark = pytest.mark.long


def test_the_source_runs_on_the_projects_python():
    source = servers.FOLDERS[servers.INTERPRETED]
    assert sys.executable in servers.kvorum("source", source).program.command
    assert report.python_for(source).endswith(f"optimized CPython {sysconfig.get_python_version()}")


def test_a_server_runs_on_the_python_of_its_tree(tmp_path):
    program = servers.kvorum("other", tmp_path / "lib/python3.15/site-packages").program
    assert str(tmp_path.resolve() / "bin/python3") in program.command


def test_a_missing_build_is_described_without_an_error(tmp_path):
    assert report.python_for(tmp_path / "lib/python3.15/site-packages") == "none"
