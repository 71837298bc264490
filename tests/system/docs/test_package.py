"""A fresh clone of the last commit, and a wheel built from the source, are complete and work."""

import os
import re
import subprocess
import sys
import sysconfig
import zipfile
from pathlib import Path

import pytest

from kvorum import ETCD_VERSION
from tests.release_runner.checkout import copy_as_published
from tests.support.process import clean_environment
from tests.system.docs.pages import ROOT

pytestmark = pytest.mark.long

IMPORT_ALL = """
import importlib, pathlib, pkgutil, sys
import kvorum
assert pathlib.Path(kvorum.__file__).is_relative_to(sys.argv[1]), kvorum.__file__
for module in pkgutil.walk_packages(kvorum.__path__, "kvorum."):
    if not module.name.endswith(".__main__"):  # that one runs
        importlib.import_module(module.name)
"""


OWN_IMPORT = re.compile(r"^ *from ((?:tests|bench)[\w.]*) import (\([^)]*\)|.*)$", re.MULTILINE)


def run(*words: str | Path, cwd: Path, **extra: str) -> str:
    """Run a program that must succeed. Return what it printed."""
    done = subprocess.run(
        [str(word) for word in words],
        cwd=cwd,
        env=clean_environment(extra),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, (words, done.stdout)
    return done.stdout


@pytest.fixture(scope="module")
def clone(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a fresh clone of HEAD, without uncommitted files, or a copy of a source archive."""
    folder = tmp_path_factory.mktemp("fresh")
    copy_as_published(folder / "kvorum")
    return folder / "kvorum"


def test_a_clone_can_install_itself(clone: Path) -> None:
    assert not (clone / ".venv").exists()
    steps = run("make", "-n", "install", cwd=clone)
    assert "scripts/environment.sh 'python3' .venv" in steps
    assert "--require-hashes -r requirements/run.lock" in steps
    assert "-e ." in steps
    targets = run("make", "help", cwd=clone)
    assert all(f"\n{target} " in f"\n{targets}" for target in ("run", "test", "install", "check", "bench"))


def test_make_run_starts_the_installed_programs_unless_the_source_is_newer(clone: Path) -> None:
    make_run = "make", "-n", "--no-print-directory", "run"
    assert run(*make_run, cwd=clone).endswith("exec .venv/bin/kvorum\n")
    program = clone / "installed" / "bin" / "kvorum"
    program.parent.mkdir(parents=True)
    program.touch()
    assert run(*make_run, cwd=clone).endswith("exec installed/bin/kvorum\n")
    an_hour_ago = program.stat().st_mtime - 3600
    os.utime(program, (an_hour_ago, an_hour_ago))
    assert run(*make_run, cwd=clone).endswith("exec .venv/bin/kvorum\n")


def test_a_clone_has_every_module(clone: Path) -> None:
    run(sys.executable, "-c", IMPORT_ALL, clone, cwd=clone, PYTHONPATH=str(clone / "src"))


def test_a_clone_has_every_module_that_its_tests_import(clone: Path) -> None:
    missing = []
    for path in (*clone.glob("tests/**/*.py"), *clone.glob("bench/**/*.py")):
        for module, names in OWN_IMPORT.findall(path.read_text()):
            place = clone / module.replace(".", "/")
            if place.is_dir():
                defined = (place / "__init__.py").read_text()
                parts = [name.split()[0] for name in names.strip("()").split(",") if name.strip()]
                missing += [
                    (path, module, name)
                    for name in parts
                    if not (place / f"{name}.py").is_file()
                    and not (place / name).is_dir()
                    and name not in defined
                ]
            elif not place.with_suffix(".py").is_file():
                missing.append((path, module, names))
    assert not missing


def test_the_files_in_which_something_is_looked_up_are_in_the_clone(clone: Path) -> None:
    tracked = {str(path.relative_to(clone)) for path in clone.rglob("*")}
    assert tracked >= {
        "Makefile", "pyproject.toml", "requirements/run.lock", "requirements/dev.lock", "LICENSE", ".ci/run",
        "README.md", "CHANGELOG.md", "ARCHITECTURE.md", "src/kvorum/py.typed",
        "tests/facts/wire.json", "tests/facts/grpc_errors.csv", "tests/facts/flags.csv",
        "tests/facts/metrics.csv",
    }  # fmt: skip


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("wheel")
    options = ("-q", "--disable-pip-version-check", "--no-deps", "--no-build-isolation")
    run(sys.executable, "-m", "pip", "wheel", *options, "-w", folder, ROOT, cwd=folder)
    (built,) = folder.glob("kvorum-*.whl")
    return built


@pytest.mark.slow
def test_the_wheel_holds_the_whole_package(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        names = {name for name in archive.namelist() if not name.endswith("/")}
    package = ROOT / "src"
    data = {
        str(path.relative_to(package))
        for path in (package / "kvorum").rglob("*")
        if path.suffix in (".py", ".pyi", ".proto", ".typed") or ("static" in path.parts and path.is_file())
    }
    assert {"kvorum/py.typed", "kvorum/proto/rpc.proto", "kvorum/proto/rpc_pb2.pyi"} <= data
    missing = data - names
    assert not missing
    assert any(name.endswith("licenses/LICENSE") for name in names)
    strangers = {name for name in names if not name.startswith("kvorum/") and ".dist-info/" not in name}
    assert not strangers, "the wheel installs nothing but the package"


@pytest.mark.slow
def test_the_wheels_programs_start(wheel: Path, tmp_path: Path) -> None:
    """Install the wheel in a new environment, which uses the libraries of this one."""
    home = tmp_path / "environment"
    run(sys.executable, "-m", "venv", "--without-pip", home, cwd=tmp_path)
    options = ("-q", "--disable-pip-version-check", "--no-deps", "--no-index")
    run(
        sys.executable,
        "-m",
        "pip",
        "--python",
        home / "bin" / "python",
        "install",
        *options,
        wheel,
        cwd=tmp_path,
    )
    (site,) = home.glob("lib/python*/site-packages")
    # A path from a .pth file comes last, and .pth files in it (that of the editable install) are not read.
    (site / "libraries.pth").write_text(sysconfig.get_path("purelib") + "\n")
    run(home / "bin" / "python", "-c", IMPORT_ALL, home, cwd=tmp_path)
    for program, version, helped in (
        ("kvorum", "--version", "Usage:"),
        ("kvorumctl", "version", "Usage: kvorumctl"),
        ("kvorumutl", "version", "Usage: kvorumutl"),
    ):
        script = home / "bin" / program
        assert script.exists()
        assert ETCD_VERSION in run(script, version, cwd=tmp_path)
        assert helped in run(script, "--help", cwd=tmp_path)
