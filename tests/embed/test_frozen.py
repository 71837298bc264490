"""Programs whose ``sys.executable`` is not Python."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from kvorum.runtime.system import interpreter
from tests.support.surroundings import PROXIES
from tests.system.docs.pages import ROOT

APPLICATION = """
import asyncio, sys, urllib.request
from kvorum.embed import LoopMember, Member

with open("starts", "a") as starts:
    starts.write("start\\n")

async def main():
    for kind in (Member, LoopMember):
        async with kind(data_dir=kind.__name__) as etcd, etcd.async_client() as client:
            client = client.with_timeout(120)
            await client.put("key", "value")
            await client.maintenance.defragment(etcd.endpoint)  # this needs a child process
            assert b"value" in b"".join([piece async for piece in client.maintenance.snapshot()])
            if "console" in sys.argv:
                with await asyncio.to_thread(urllib.request.urlopen, etcd.endpoint + "/console/") as page:
                    assert b"<html" in await asyncio.to_thread(page.read)
            print(kind.__name__, (await client.get("key")).text)

asyncio.run(main())
"""
FREEZE = (
    "import os, sys\nsys.frozen, sys.executable = True, sys.argv[0]\ndel os.__file__  # as in cx_Freeze\n"
)
SUPPORT = "import kvorum.embed\nkvorum.embed.freeze_support()\n"


def run(program: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run the application, whose own code must run only once."""
    done = subprocess.run(
        [program, *arguments], cwd=program.parent, capture_output=True, text=True, timeout=250
    )
    assert (program.parent / "starts").read_text() == "start\n", done.stderr
    return done


def script(folder: Path, text: str) -> Path:
    program = folder / "application"
    program.write_text(f"#!{sys.executable}\n{text}")
    program.chmod(0o755)
    return program


@pytest.mark.slow
def test_a_frozen_program_runs_the_child_processes_in_place_of_itself(tmp_path: Path) -> None:
    done = run(script(tmp_path, FREEZE + SUPPORT + APPLICATION))
    assert done.stdout == "Member value\nLoopMember value\n", done.stderr
    assert "RuntimeWarning" not in done.stderr


@pytest.mark.long
def test_without_the_call_it_fails_and_names_it(tmp_path: Path) -> None:
    done = run(script(tmp_path, FREEZE + APPLICATION))
    assert "StartError: default cannot start: this program is frozen" in done.stderr
    assert "kvorum.embed.freeze_support()" in done.stderr


def test_a_host_of_python_is_never_started(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    host = tmp_path / "uwsgi"
    host.touch(0o755)
    for executable in (str(host), "", None):
        monkeypatch.setattr(sys, "executable", executable)
        assert Path(interpreter.module_command("kvorum.main")[0]).parent == Path(sys.exec_prefix, "bin")
    monkeypatch.setattr(sys, "executable", str(host))
    for prefix in ("exec_prefix", "base_exec_prefix"):
        monkeypatch.setattr(sys, prefix, str(tmp_path))
    with pytest.raises(OSError, match=r"set sys\.executable to the path of python3"):
        interpreter.module_command("kvorum.main")


@pytest.fixture(scope="module")
def pyinstaller(tmp_path_factory: pytest.TempPathFactory) -> Path:
    environment = tmp_path_factory.mktemp("pyinstaller")
    subprocess.run([sys.executable, "-m", "venv", environment], check=True)
    install = [environment / "bin" / "pip", "install", "-q", "pyinstaller", ROOT]
    subprocess.run(install, env=os.environ | PROXIES, check=True)
    return environment / "bin" / "pyinstaller"


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("mode", ["onedir", "onefile"])
def test_pyinstaller_needs_no_option_and_no_call(pyinstaller: Path, tmp_path: Path, mode: str) -> None:
    (tmp_path / "application.py").write_text(APPLICATION)
    environment = os.environ | {"PYINSTALLER_CONFIG_DIR": str(tmp_path / "cache")}
    subprocess.run([pyinstaller, f"--{mode}", "application.py"], cwd=tmp_path, env=environment, check=True)
    built = tmp_path / "dist" / "application"
    done = run(built if mode == "onefile" else built / "application", "console")
    assert done.stdout == "Member value\nLoopMember value\n", done.stderr
