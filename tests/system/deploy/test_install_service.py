"""``install-service --into`` with a tiny tree. ``platforms/hosts/test_service.py`` installs the real one."""

import fcntl
import shutil
import subprocess

import pytest

from tests.system.deploy.files import DEPLOY

pytestmark = pytest.mark.long


@pytest.fixture
def home(tmp_path):
    return tmp_path / "my home"


@pytest.fixture
def install(tmp_path, home):
    """Return a function that installs a tree whose ``kvorum`` runs a command."""
    tree = tmp_path / "a tree"
    for name in ("bin", "lib", "share"):
        (tree / name).mkdir(parents=True)
    script = shutil.copy(DEPLOY / "install-service", tree)

    def install(command):
        (tree / "bin/kvorum").write_text(f"#!/bin/sh\n{command}\n")
        (tree / "bin/kvorum").chmod(0o700)
        return subprocess.run([script, "--into", home], capture_output=True, text=True, check=False)

    return install


def output(folder):
    return subprocess.check_output([folder / "bin/kvorum"], text=True).strip()


def test_only_the_last_two_releases_and_those_in_use_are_kept(install, home):
    install("echo 1").check_returncode()
    with open(home / "current/running.lock") as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)
        for number in (2, 3, 4):
            install(f"echo {number}").check_returncode()
        assert sorted(map(output, home.glob("releases/*"))) == ["1", "3", "4"]
    install("echo 5").check_returncode()
    assert sorted(map(output, home.glob("releases/*"))) == ["4", "5"]
    assert output(home) == "5"


def test_a_release_that_is_installed_again_from_its_own_folder_stays(install, home):
    for number in (1, 2):
        install(f"echo {number}").check_returncode()
    (first,) = (folder for folder in home.glob("releases/*") if output(folder) == "1")
    subprocess.run([first / "install-service", "--into", home], check=True, capture_output=True)
    assert output(home) == "1"


def test_an_interrupted_installation_leaves_no_copy(install, home):
    install("echo 1").check_returncode()
    assert install("kill -TERM $PPID").returncode == 1
    assert [output(home), *map(output, home.glob("releases/*"))] == ["1", "1"]


def test_a_build_that_does_not_run_replaces_nothing(install, home):
    install("echo 1").check_returncode()
    failed = install("exit 126")
    assert (failed.returncode, "does not run" in failed.stderr) == (1, True)
    assert [output(home), *map(output, home.glob("releases/*"))] == ["1", "1"]


def test_a_folder_with_other_files_is_left_alone(install, home):
    (home / "releases/mine").mkdir(parents=True)
    failed = install("echo 1")
    assert (failed.returncode, "has other files" in failed.stderr) == (1, True)
    assert [path.name for path in home.rglob("*")] == ["releases", "mine"]


def test_a_virtual_environment_with_kvorum_is_moved_aside(install, home):
    (home / "bin").mkdir(parents=True)
    for name in ("pyvenv.cfg", "bin/kvorum", "bin/mine"):
        (home / name).touch()
    assert "has moved to" in install("echo 1").stdout
    assert output(home) == "1"
    assert len(list(home.glob("old-environment.*/bin/mine"))) == 1
