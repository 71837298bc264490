"""The build's patches apply to the installed mypyc, and the build fails if one of them does not."""

import runpy
import shutil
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
