"""Programs that some tests need and that are not on PyPI: releases of etcd, curl, node and others.

A test requests such a program where it uses it. If the machine does not have it, the test is left out, and
the summary of the run shows how many were (``tests/conftest.py``). With ``CI=true`` the test fails instead.
"""

import fcntl
import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Final, NoReturn

import pytest

from kvorum.raft import core

_BUILT: Final = Path(__file__).parents[2] / ".peers"
"""Programs that ``make peers`` builds."""
ETCD_3_6: Final = str(_BUILT / "etcd-3.6")
ETCD_3_7: Final = str(_BUILT / "etcd-3.7")
ETCDCTL_3_7: Final = str(_BUILT / "etcdctl-3.7")
ETCDUTL_3_7: Final = str(_BUILT / "etcdutl-3.7")
MINIO: Final = str(_BUILT / "minio" / "bin" / "minio")
SEAWEEDFS: Final = str(_BUILT / "stores" / "bin" / "weed")
RCLONE: Final = str(_BUILT / "stores" / "bin" / "rclone")
HELM: Final = str(_BUILT / "helm" / "bin" / "helm")

_VERSIONS: Final = {"etcd": "3.4"}
"""Required versions of programs. A program with another version counts as missing."""


def program(name: str) -> str:
    """Return the path of a program, given its name or path. Leaves out the running test if it is missing."""
    path = shutil.which(name)
    if path is None:
        leave_out(f"no {name}")
    if name in _VERSIONS and f"Version: {_VERSIONS[name]}." not in _version_text(path):
        leave_out(f"no {name} {_VERSIONS[name]}")
    return path


def with_frameworks(environment: Mapping[str, str]) -> dict[str, str]:
    """Return an environment in which Python finds the packages of ``requirements/examples.lock``."""
    packages = _BUILT.parent / "dist" / "examples"
    if not packages.is_dir():
        leave_out("no web frameworks: make dist/examples")
    path = os.pathsep.join(filter(None, (environment.get("PYTHONPATH"), str(packages))))
    return {**environment, "PYTHONPATH": path}


def container() -> tuple[str, ...]:
    """Return a command that runs a program as process 1. Leaves out the running test if that is forbidden."""
    command = ("unshare", "--pid", "--fork", "--kill-child")
    if subprocess.run([program("unshare"), *command[1:], "true"], capture_output=True).returncode:
        leave_out("no permission to create a namespace of processes")
    return command


def leave_out(reason: str) -> NoReturn:
    """Leave out the running test, or fail it with ``CI=true``."""
    assert os.environ.get("CI") != "true", f"{reason}; with CI=true no test is left out"
    pytest.skip(reason)


def needs_interpreted_modules() -> None:
    """Leave out the running test if the modules are compiled, because it replaces methods."""
    if not core.__file__.endswith(".py"):
        pytest.skip("compiled modules, whose methods tests cannot replace")


def needs_etcds_locks() -> None:
    """Leave out the running test under ``make test-portable``, whose file locks do not exclude etcd's."""
    if sys.platform == "linux" and not hasattr(fcntl, "F_OFD_SETLK"):
        pytest.skip("file locks that differ from those of etcd")


@cache
def _version_text(path: str) -> str:
    return subprocess.run([path, "--version"], capture_output=True, text=True, check=False).stdout
