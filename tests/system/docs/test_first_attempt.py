"""``make run`` and ``make test`` with an unsuitable Python, and after a first attempt that has failed."""

import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tests.support.surroundings import PROXIES

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[3]
_SOURCE = "Makefile", "pyproject.toml", "deploy", "requirements", "scripts", "src", "tests"


@pytest.mark.parametrize("target", ["run", "test"])
@pytest.mark.parametrize(
    ("defect", "remedy"),
    [
        ("sys.version_info = (3, 14, 2)", "is 3.14: get it with `micromamba create"),
        ("sys.modules['ensurepip'] = None", "lacks venv: install it"),
        ("sys.maxsize = 2**31 - 1", "needs a 64-bit system"),
        ("sys.exit(127)", "does not run: get it with"),
    ],
)
def test_an_unsuitable_python_gets_one_line_with_the_remedy(tmp_path, target, defect, remedy):
    for name in _SOURCE:
        (tmp_path / name).symlink_to(ROOT / name)
    python = tmp_path / "python"
    python.write_text(f"#!{sys.executable}\nimport sys\n{defect}\nexec(sys.argv[2])\n")
    python.chmod(0o755)
    done = subprocess.run(
        ["make", target, "PYTHON=./python"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.returncode
    (line,) = (line for line in done.stderr.splitlines() if not line.startswith("make"))
    assert remedy in line
    assert not (tmp_path / ".venv").exists()


@pytest.mark.slow
def test_an_older_python_is_passed_over_and_its_environment_replaced(tmp_path):
    for name in (*_SOURCE, "README.md", "LICENSE"):
        (tmp_path / name).symlink_to(ROOT / name)
    older = tmp_path / ".venv/bin/python"
    older.parent.mkdir(parents=True)
    older.write_text(f"#!{sys.executable}\nimport sys\nsys.version_info = (3, 14, 2)\nexec(sys.argv[2])\n")
    older.chmod(0o755)
    (tmp_path / ".venv/lib/python3.14").mkdir(parents=True)
    for name in ("pyvenv.cfg", ".run"):
        (tmp_path / ".venv" / name).touch()
    shutil.copy(older, tmp_path / "python3")
    (tmp_path / "python3.15").symlink_to(Path(sys.executable).resolve())
    variables = os.environ | PROXIES | {"PATH": f"{tmp_path}:{os.environ['PATH']}", "PYTHON": "python3"}
    subprocess.run(["make", ".venv/.run"], cwd=tmp_path, env=variables, check=True)
    subprocess.run([tmp_path / ".venv/bin/kvorum", "--version"], check=True)
    assert not (tmp_path / ".venv/lib/python3.14").exists()


@pytest.mark.slow
@pytest.mark.parametrize("broken", ["cc", "patch"])
def test_a_dependency_that_cannot_be_built_gets_a_few_lines_with_the_remedy(tmp_path, broken):
    """lmdb runs ``patch`` while pip collects it, and the compiler later."""
    for name in _SOURCE:
        (tmp_path / name).symlink_to(ROOT / name)
    (tmp_path / broken).symlink_to(shutil.which("false"))
    variables = os.environ | PROXIES | {"PIP_NO_BINARY": "lmdb", "PIP_NO_CACHE_DIR": "1", "CC": "cc"}
    variables["PATH"] = f"{tmp_path}:{variables['PATH']}"
    command = ["make", ".venv/.run", f"PYTHON={sys.executable}"]  # the first step of both commands
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode
    assert len(done.stderr.splitlines()) <= 5
    assert "no wheel of lmdb" in done.stderr
    assert "apt install build-essential" in done.stderr
    assert "did not run successfully" in (tmp_path / ".venv/install.log").read_text()


@pytest.mark.slow
def test_a_later_attempt_repairs_what_an_interrupted_one_has_left(tmp_path):
    environment, wheel = tmp_path / "my environment", tmp_path / "sample-1-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        archive.writestr("sample/__init__.py", "")
        archive.writestr("sample-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: sample\nVersion: 1\n")
        archive.writestr("sample-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        archive.writestr("sample-1.dist-info/RECORD", "")

    def installs():
        command = [ROOT / "scripts/environment.sh", sys.executable, environment, "--no-index", wheel]
        return subprocess.run(command, check=False).returncode == 0

    subprocess.run([sys.executable, "-m", "venv", "--without-pip", environment], check=True)
    assert installs()

    (packages,) = environment.glob("lib/*/site-packages")
    hidden = wheel.rename(tmp_path / "hidden")
    assert not installs()
    hidden.rename(wheel)
    shutil.rmtree(packages / "sample")
    assert installs()
    assert (packages / "sample").exists()

    shutil.rmtree(packages / "pip" / "_vendor")
    assert installs()

    environment = environment.rename(tmp_path / "moved")
    assert installs()
    assert str(environment) in (environment / "bin" / "pip").read_text()
