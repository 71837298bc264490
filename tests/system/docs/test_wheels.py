"""Both kinds of wheel and the installation of ``make install`` work in new environments.

Compiling takes minutes, so these tests run only in ``make test-guides``.
"""

import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest
from bench.separate import first_minute

from tests.support.client import Client
from tests.support.process import Member, Program, clean_environment
from tests.system.docs.pages import ROOT

pytestmark = pytest.mark.slow
compiles = pytest.mark.timeout(900)
"""Compiling takes two minutes on two free cores, and more than five beside other tests."""

MODULE: Final = "import kvorum.raft.core; print(kvorum.raft.core.__file__)"
"""Prints a path that ends with ``.so`` if the modules are compiled."""
BESIDE_ETCD3: Final = """
import etcd3
from kvorum.embed import Member

with Member() as etcd, etcd.client() as client:
    etcd3.client("127.0.0.1", int(etcd.endpoint.rpartition(":")[2])).put("colour", "green")
    print(client.get("colour").text)
"""


def run(*words: str | Path, cwd: Path = ROOT, **extra: str) -> str:
    """Run a program that must succeed, without this environment's packages. Return what it printed."""
    environment = clean_environment(extra)
    environment.pop("PYTHONPATH", None)
    done = subprocess.run(words, cwd=cwd, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{words}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def check_member(home: Path, directory: Path, build: str) -> None:
    """Start the installed member, write a key and read it. The member must name its build."""
    assert run(home / "bin" / "kvorum", "--version").endswith(f"\nBuild: {build}\n")
    directory.mkdir()
    # Without PYTHONPATH, the member has the modules of its own environment.
    program = Program("kvorum", ("env", "-u", "PYTHONPATH", str(home / "bin" / "kvorum")))
    member = Member(program, directory / "data").start()
    client = Client(member.endpoint)
    try:
        client.put(b"colour", b"green")
        assert client.get(b"colour") == b"green"
        assert member.log_records()[0]["build"] == build
    finally:
        client.close()
        member.close()


@compiles
def test_both_packages_serve_and_pip_prefers_the_compiled_one(tmp_path: Path) -> None:
    run("make", "wheels")
    wheels = ROOT / "dist"
    assert len(list(wheels.glob("*manylinux*.whl"))) == 1
    (pure,) = wheels.glob("*-py3-none-any.whl")
    home = tmp_path / "environment"
    run(sys.executable, "-m", "venv", home)
    pip = (home / "bin" / "python", "-m", "pip", "-q", "--disable-pip-version-check", "install")
    run(*pip, pure)
    assert run(home / "bin" / "python", "-c", MODULE, cwd=tmp_path).endswith(".py\n")
    check_member(home, tmp_path / "pure", "interpreted")
    # As from a package index that has both
    run(*pip, "--force-reinstall", "--no-deps", "--no-index", "--find-links", wheels, "kvorum")
    assert run(home / "bin" / "python", "-c", MODULE, cwd=tmp_path).endswith(".so\n")
    check_member(home, tmp_path / "compiled", "compiled")


@compiles
def test_an_installation_serves_and_leaves_a_directory_with_other_files_alone(tmp_path: Path) -> None:
    run("make", "install", f"INTO={tmp_path / 'installed'}")
    check_member(tmp_path / "installed", tmp_path / "member", "compiled")
    before = sorted(tmp_path.rglob("*"))
    with pytest.raises(AssertionError, match="has other files"):
        run("make", "install", f"INTO={tmp_path}")
    assert sorted(tmp_path.rglob("*")) == before


def test_the_first_steps_of_a_new_user_work(tmp_path: Path) -> None:
    """A step that fails raises an error. ``python -m bench.first_minute`` reports how long they take."""
    results = first_minute.measure(tmp_path)
    assert any(result.endswith(" s") for result in results.values()), results


def test_the_client_etcd3_works_in_the_same_program(tmp_path: Path) -> None:
    """The installation replaces its protobuf, so it needs the setting that docs/using/etcd3.md names."""
    run(sys.executable, "-m", "venv", tmp_path)
    python = tmp_path / "bin" / "python"
    run(python, "-m", "pip", "-q", "install", "etcd3==0.12.0", "protobuf==3.20.3")
    run(python, "-m", "pip", "-q", "install", ROOT)
    setting = {"PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "python"}
    assert run(python, "-c", BESIDE_ETCD3, cwd=tmp_path, **setting) == "green\n"


def test_the_reference_has_the_docstrings() -> None:
    run("make", "docs")
    pages = "".join(path.read_text() for path in (ROOT / "dist" / "site").rglob("*.html"))
    assert "A lock that one client at a time can hold" in pages
    assert "An etcd cluster on this machine" in pages
    assert all(
        f'id="kvorum.{name}"' in pages for name in ("embed.Served.client", "testing.plugin.etcd_cluster")
    )
