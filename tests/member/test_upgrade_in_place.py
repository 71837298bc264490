"""A running member keeps working after another release is installed over it, or its files are removed."""

import fcntl
import re
import shutil
import sys
import tomllib
from importlib.metadata import packages_distributions
from importlib.util import find_spec
from pathlib import Path

import pytest

from kvorum.client import Client
from kvorum.runtime.system import kept_files
from tests.support.clients.console import console_of
from tests.support.clients.websocket import connect
from tests.support.process import Member, Program


def install(folder):
    """Copy the build under test and LMDB, link the other packages, and return a program that uses these."""
    for name in ("kvorum", "kvorum__mypyc", "lmdb"):
        if not (spec := find_spec(name)):
            continue
        if spec.submodule_search_locations:
            shutil.copytree(next(iter(spec.submodule_search_locations)), folder / name)
        else:
            shutil.copy(spec.origin, folder)
    environment = folder / "environment"
    (environment / "bin").mkdir(parents=True)
    (environment / "bin" / "python").symlink_to(sys.executable)
    (environment / "lib").symlink_to(Path(sys.prefix, "lib"))
    shutil.copy(Path(sys.prefix, "pyvenv.cfg"), environment)
    python = str(environment / "bin" / "python")
    return Program("kvorum", ("env", f"PYTHONPATH={folder}", python, "-m", "kvorum.main"))


def install_other_release(folder):
    """Remove the virtual environment. Replace each other file, as pip does, with one that cannot be used."""
    shutil.rmtree(folder / "environment")
    for path in [path for path in folder.rglob("*") if path.is_file() and path.suffix != ".pyc"]:
        path.unlink()
        path.write_text("raise SystemExit('a file of another release')")


@pytest.mark.slow
def test_a_member_outlives_its_installed_files(tmp_path, start_member):
    folder = tmp_path / "installed"
    member: Member = start_member(install(folder))
    console = console_of(member)
    with Client(member.endpoint, timeout=120) as client:
        client.put("colour", "green")
        install_other_release(folder)
        assert b"green" in b"".join(client.maintenance.snapshot())
        with console.request("GET", "/console/") as response:
            assert b"app.js" in response.read()

        shutil.rmtree(folder)
        client.maintenance.defragment(member.endpoint)
        with connect(f"ws://127.0.0.1:{member.client_port}/v3/kv/range") as socket:
            socket.send('{"key": "Y29sb3Vy"}')
            assert "Z3JlZW4=" in socket.recv(120)
        client.users.add("ada", "lovelace")
        assert client.get("colour").text == "green"
        assert console.call("check_yaml", text="a:    1", indent=True)["indented"].strip() == "a: 1"
        with console.stream("simulate", seed=7, bug="") as run:
            *_, last = run
        assert "events" in last, last
        assert last["events"][-1]["verdict"]["checker"] == ""
    assert not folder.exists()


@pytest.mark.slow
def test_a_member_locks_the_folder_of_its_release_while_it_runs(tmp_path, start_member):
    program = install(tmp_path / "installed")
    with open(tmp_path / "installed/environment/running.lock", "w") as lock:
        member = start_member(program)
        with pytest.raises(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        member.stop()
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_every_dependency_is_kept():
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    needed = {re.match(r"[\w-]+", line)[0].lower() for line in project["dependencies"]}
    providers = packages_distributions()
    kept = {one.lower() for name in kept_files.PACKAGES for one in providers.get(name.split(".")[0], ())}
    assert needed - kept == {"setproctitle", "uvloop"}  # loaded at the start, and by no child process


def test_kept_modules_import_nothing_that_is_left_out():
    source = Path(find_spec("kvorum").origin).parent
    imports = re.compile(rf"(?:from|import) ({'|'.join(kept_files.UNUSED)})\b")
    found = {
        (path.name, name)
        for path in source.rglob("*.py")
        if f"kvorum.{path.relative_to(source).parts[0]}" not in kept_files.UNUSED
        for name in imports.findall(path.read_text())
    }
    assert found == {("main.py", "kvorum.demo")}  # the demo's own process keeps no files
