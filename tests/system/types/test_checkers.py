"""mypy and pyright accept the programs in ``programs``, except for the lines that end in ``# mistake``.

They check them against a copy of the package in an environment of its own, as a user has it. There, pyright
hides names that a module does not export, and protobuf has no stubs.
"""

import json
import re
import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import google.protobuf
import pytest

import kvorum

PROGRAMS = Path(__file__).with_name("programs")
MISTAKES = {
    (path.name, number)
    for path in PROGRAMS.glob("*.py")
    for number, line in enumerate(path.read_text().splitlines(), 1)
    if line.endswith("# mistake")
}


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("project")
    venv.create(directory / ".venv", symlinks=True)
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": directory / ".venv"}))
    ignored = shutil.ignore_patterns("__pycache__", "static")
    shutil.copytree(Path(kvorum.__file__).parent, packages / "kvorum", ignore=ignored)
    (packages / "google").symlink_to(Path(google.protobuf.__file__).parents[1])
    for mode in ("standard", "strict"):
        shutil.copytree(PROGRAMS, directory / mode)
    settings = {"typeCheckingMode": "standard", "strict": ["strict"], "venvPath": ".", "venv": ".venv"}
    (directory / "pyrightconfig.json").write_text(json.dumps(settings))
    return directory


def output(project: Path, *command: str) -> str:
    done = subprocess.run(
        [sys.executable, "-m", *command], cwd=project, capture_output=True, text=True, check=False
    )
    assert done.returncode == 1, done.stdout + done.stderr
    return done.stdout


def assert_only_mistakes(found: dict[tuple[str, int], str]) -> None:
    wrong = [f"{name}:{line}: {text}" for (name, line), text in found.items() if (name, line) not in MISTAKES]
    wrong += [f"{name}:{line}: the mistake was not found" for name, line in sorted(MISTAKES - found.keys())]
    assert not wrong, "\n".join(wrong)


def test_mypy_finds_the_mistakes_and_nothing_else(project: Path) -> None:
    text = output(project, "mypy", "--strict", "--python-executable=.venv/bin/python", "strict")
    errors = re.findall(r"^(\S+?):(\d+): error: (.*)", text, re.MULTILINE)
    assert_only_mistakes({(Path(path).name, int(line)): message for path, line, message in errors})


def test_pyright_finds_the_mistakes_and_nothing_else(project: Path) -> None:
    report = json.loads(output(project, "basedpyright", "--outputjson", "standard", "strict"))
    found: dict[str, dict[tuple[str, int], str]] = {"standard": {}, "strict": {}}
    for each in report["generalDiagnostics"]:
        path = Path(each["file"])
        found[path.parent.name][path.name, each["range"]["start"]["line"] + 1] = each["message"]
    assert_only_mistakes(found["strict"])
    assert_only_mistakes(found["standard"])
