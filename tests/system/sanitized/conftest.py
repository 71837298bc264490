"""The sanitized build, and the seed of the inputs and faults."""

import os
import subprocess
import sys

import pytest

from tests.tidy.source import ROOT

BUILD = ROOT / "dist/sanitized"


@pytest.fixture
def seed():
    return int(os.environ.get("KVORUM_TEST_SEED") or 0)


@pytest.fixture
def sanitized(tmp_path):
    """The variables with which a process runs the build. The test fails if any process writes a report."""
    library = subprocess.check_output(["gcc", "-print-file-name=libasan.so"], text=True).strip()
    variables = {
        "PYTHONPATH": str(BUILD),
        "PYTHONMALLOC": "malloc",  # the sanitizer cannot see into Python's own pools
        "LD_PRELOAD": library,  # the interpreter is not linked with it
        # Python frees little at its exit, and long stacks for each allocation would be slow.
        "ASAN_OPTIONS": f"detect_leaks=0:malloc_context_size=4:log_path={tmp_path}/sanitizer",
    }
    where = [sys.executable, "-c", "import kvorum__mypyc; print(kvorum__mypyc.__file__)"]
    with open(subprocess.check_output(where, env=os.environ | variables).strip(), "rb") as compiled:
        assert b"__asan_report_load" in compiled.read(), "the modules were compiled without the sanitizer"
    yield variables
    reports = [path.read_text() for path in tmp_path.glob("sanitizer.*")]
    assert not reports, "\n".join(reports)
