"""The build's patches apply to the installed mypyc, and the build fails if one of them does not."""

import os
import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[2] / "scripts/compile_modules.py"


@pytest.fixture(scope="module")
def build():
    return runpy.run_path(str(SCRIPT))


@pytest.fixture
def runtime(build, tmp_path):
    for path in Path(build["include_dir"]()).glob("*.[ch]"):
        shutil.copy(path, tmp_path)
    return tmp_path


def test_each_correction_applies_or_fails_the_build(build, runtime):
    originals = {name: (runtime / name).read_text() for name, _, _ in build["CORRECTIONS"]}
    build["correct_runtime"](runtime)
    assert all(right in (runtime / name).read_text() for name, _, right in build["CORRECTIONS"])
    for changed, wrong, _ in build["CORRECTIONS"]:
        for name, text in originals.items():
            (runtime / name).write_text(text.replace(wrong, ""))
        with pytest.raises(RuntimeError, match=f"{changed} no longer contains"):
            build["correct_runtime"](runtime)


def test_each_rare_function_exists_or_fails_the_build(build, runtime):
    build["check_rare_functions"](runtime)
    name = build["RARE_FUNCTIONS"][0]
    for path in runtime.glob("*.h"):
        path.write_text(path.read_text().replace(name, f"{name}2"))
    with pytest.raises(RuntimeError, match=f"no longer declares {name}"):
        build["check_rare_functions"](runtime)


def test_the_build_fails_if_no_deallocator_needs_its_correction(build, tmp_path):
    body = "PyObject_GC_UnTrack(self);", "CPy_TRASHCAN_BEGIN(self, a_dealloc)", "CPy_TRASHCAN_END(self)"
    (tmp_path / "__native_a.c").write_text("a_dealloc(A *self)\n{\n" + "\n".join(body) + "\n}\n")
    with pytest.raises(RuntimeError, match="remove correct_deallocators"):
        build["correct_deallocators"](tmp_path)


@pytest.mark.long
@pytest.mark.parametrize(
    ("module", "constructor"),
    [
        ("net.http2.header_blocks", "Field('name', 'value')"),
        ("raft.types", "Entry(1, 1)"),
        ("raft.types", "Message(0)"),
        ("state.apply.operations", "Condition(b'key', b'', 0, 0, 0, b'')"),
    ],
)
def test_an_acyclic_object_can_be_freed_at_the_end_of_a_long_chain(module, constructor):
    """The traceback of an error that ends many calls is such a chain. Only compiled code can fail this."""
    script = (
        f"from kvorum.{module} import *\n"
        "chain = []\n"
        f"for _ in range(1000): chain = [{constructor}, chain]\n"
        "del chain"
    )
    environment = os.environ | {"PYTHONMALLOC": "debug"}
    done = subprocess.run([sys.executable, "-c", script], env=environment, capture_output=True)
    assert done.returncode == 0, done.stderr
