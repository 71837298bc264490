"""The crate ``etcd-client``."""

import os
import sys
from pathlib import Path
from typing import Final

from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.tools import SOURCES, call, pinned, run_tests

_RESULT: Final = r"^test (?P<test>\S+) \.\.\. (?P<result>ok|FAILED|ignored)"


def _cargo_test(installed: Path) -> list[str]:
    manifest = SOURCES / "rust" / "Cargo.toml"
    return [
        "cargo",
        "test",
        "--locked",
        f"--manifest-path={manifest}",
        f"--target-dir={installed / 'target'}",
    ]


def _install(installed: Path) -> None:
    protoc = installed / "protoc"  # the crate's build needs this program, which our development tools have
    protoc.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m grpc_tools.protoc "$@"\n')
    protoc.chmod(0o755)
    os.environ["PROTOC"] = str(protoc)
    call(*_cargo_test(installed), "--no-run")


def _run(installed: Path, store: Store, data: Path) -> Outcome:
    env = {"PROTOC": str(installed / "protoc")}
    command = [*_cargo_test(installed), "--", "--test-threads=1"]  # one test stops members
    return run_tests(command, store, _RESULT, cwd=data, env=env)


PROGRAMS: Final = (
    Program(
        name="etcd-client (Rust)",
        version=pinned("rust/Cargo.toml", r'etcd-client = "(.+)"'),
        needs=["cargo"],
        install=_install,
        run=_run,
        limit_seconds=1200,  # two slow cores build the crates in some minutes
    ),
)
