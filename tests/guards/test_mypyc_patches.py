"""The build's corrections of mypyc are needed and work, and the build fails if one of them does not apply."""

import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.peers import program

SCRIPT = Path(__file__).parents[2] / "scripts/package/compile_modules.py"
FAULTS = Path(__file__).with_name("mypyc_faults")
SYMPTOMS = {"throw_arguments": "throw got 3 arguments"}
COMPILE = """
import runpy, sys
from pathlib import Path
from setuptools import setup

script, is_corrected, *sources = sys.argv[1:]
build, options = runpy.run_path(script), ["--ignore-missing-imports", "--follow-imports=skip"]
extensions = build["mypycify"](
    [*options, *sources], opt_level="0", debug_level="0", multi_file=True, target_dir="c", group_name="faults"
)
if is_corrected:
    build["correct_runtime"](Path("c"))
setup(name="faults", packages=[], ext_modules=extensions, script_args=["build_ext", "--inplace"])
"""
NARROWED = """
import asyncio

class Sender:
    task: int | None = None

    def start(self) -> None:
        self.task = 1

    def after_a_call(self) -> int | None:
        self.task = None
        self.start()
        return self.task  # refused

    async def after_an_await(self) -> None:
        if self.task is not None:
            await asyncio.sleep(0)
            if self.task is not None:  # refused
                self.start()

    def in_a_loop(self, waiting: list[int]) -> None:
        self.task = None
        while waiting and self.task is None:  # refused
            self.start()

    def in_a_handler(self) -> int | None:
        self.task = None
        try:
            self.start()
        except OSError:
            return self.task  # refused
        return None

    def without_a_call_between(self) -> int:
        if self.task is None:
            self.task = abs(-1)
        return self.task

    def where_none_fails_anyway(self) -> None:
        if self.task is not None:
            self.start()
            self.task.bit_length()
"""


@pytest.fixture(scope="module")
def build():
    return runpy.run_path(str(SCRIPT))


@pytest.fixture
def runtime(build, tmp_path):
    for path in Path(build["include_dir"]()).glob("*.[ch]"):
        shutil.copy(path, tmp_path)
    return tmp_path


def test_each_correction_applies_or_fails_the_build(build, runtime):
    corrections = build["CORRECTIONS"].values()
    originals = {name: (runtime / name).read_text() for name, _, _ in corrections}
    build["correct_runtime"](runtime)
    assert all(right in (runtime / name).read_text() for name, _, right in corrections)
    for changed, wrong, _ in corrections:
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


def run(folder, *arguments):
    return subprocess.run([sys.executable, *arguments], cwd=folder, capture_output=True, text=True)


def test_each_correction_has_a_reproduction(build):
    assert {path.stem for path in FAULTS.glob("[!_]*.py")} == SYMPTOMS.keys() >= build["CORRECTIONS"].keys()


@pytest.mark.slow
@pytest.mark.parametrize("how", ["interpreted", "compiled", "corrected"])
def test_a_reproduction_fails_only_without_its_correction(how, tmp_path):
    """If a reproduction passes in the plain compiled build, mypyc has been fixed: remove the correction."""
    sources = [Path(shutil.copy(FAULTS / f"{name}.py", tmp_path)).name for name in SYMPTOMS]
    if how != "interpreted":
        program("cc")
        built = run(tmp_path, "-c", COMPILE, SCRIPT, "yes" if how == "corrected" else "", *sources)
        assert built.returncode == 0, built.stdout + built.stderr
        for source in sources:
            (tmp_path / source).unlink()
    for name, symptom in SYMPTOMS.items():
        errors = run(tmp_path, "-c", f"import {name}; {name}.main()").stderr
        assert symptom in errors if how == "compiled" else not errors, f"{name}: {errors}"


@pytest.mark.slow
def test_the_build_refuses_is_between_tuples(build, tmp_path):
    def listing(operator):
        source = f"def same(a: tuple[int, int], b: object) -> bool:\n    return a {operator} b\n"
        (tmp_path / "sample.py").write_text(source)
        done = run(tmp_path, "-c", "from mypyc.build import mypycify; mypycify(['sample.py'])")
        assert done.returncode == 0, done.stdout + done.stderr
        return (tmp_path / "build/ops.txt").read_text()

    build["check_generated_code"](listing("=="))
    with pytest.raises(RuntimeError, match="same compares a tuple"):
        build["check_generated_code"](listing("is"))


@pytest.mark.slow
def test_mypy_refuses_a_narrowed_attribute_that_may_have_changed(tmp_path):
    """Only the first module is in the list of compiled modules."""
    (tmp_path / "kvorum/raft").mkdir(parents=True)
    for name in ("core.py", "interpreted.py"):
        (tmp_path / "kvorum/raft" / name).write_text(NARROWED)
    (tmp_path / "mypy.ini").write_text(f"[mypy]\nplugins = {SCRIPT.with_name('compiled_narrowing.py')}\n")
    output = run(tmp_path, "-m", "mypy", "--explicit-package-bases", "--no-error-summary", "kvorum").stdout
    refused = [number for number, line in enumerate(NARROWED.splitlines(), 1) if "# refused" in line]
    assert [line.partition(": error: Line ")[0] for line in output.splitlines()] == [
        f"kvorum/raft/core.py:{number}" for number in refused
    ]
