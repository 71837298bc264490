"""Members that take over a stopped member's directory, with its name, peer port and flags."""

import hashlib
import json
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import START_SECONDS, Member, MemberError, Program
from tests.support.waiting import wait_until


def successor(old: Member, program: Program, flags: Sequence[str] = (), *, at: Path | None = None) -> Member:
    """Return a new member on the directory of a stopped one, or on another directory. It isn't started."""
    new = Member(program, at or old.data_dir, flags=(*old.flags, *flags), env=old.env, name=old.name)
    new.peer_port = old.peer_port
    new.initial_cluster, new.initial_cluster_state = old.initial_cluster, old.initial_cluster_state
    return new


def fingerprints(folder: Path) -> dict[str, tuple[int, str]]:
    """Return the content and modification time of every file below a folder."""
    return {
        str(path.relative_to(folder)): (
            path.stat().st_mtime_ns,
            hashlib.sha256(path.read_bytes()).hexdigest(),
        )
        for path in sorted(folder.rglob("*"))
        if path.is_file()
    }


def ask(member: Member, path: str, data: bytes | None = None, method: str = "GET") -> Any:
    """Send an HTTP/1.1 request and return the JSON of the response."""
    request = urllib.request.Request(member.url + path, data=data, method=method)
    with urllib.request.urlopen(request, timeout=10) as answer:
        return json.load(answer)


def v2_tree(member: Member) -> Any:
    """Return everything that v2 clients see, sorted and without TTLs."""
    shown = ask(member, "/v2/keys/?recursive=true&sorted=true")["node"]
    return _without_ttl(shown)


def _without_ttl(node: Any) -> Any:
    kept = {name: value for name, value in node.items() if name not in ("ttl", "nodes")}
    return kept | {"nodes": [_without_ttl(inner) for inner in node.get("nodes", ())]}


def wait_stored(member: Member, key: str, value: str) -> None:
    """Wait until a linearizable read at this member gives the value."""

    def stored() -> bool | None:
        done = Etcdctl(member.endpoint).run("get", "--print-value-only", key, check=False)
        return done.stdout.strip() == value or None

    wait_until(stored, f"{key} is {value}")


def refusal(member: Member) -> str:
    """Start a member that must refuse its files, and return the end of its log."""
    try:
        assert member.start(wait=False).wait_exit(START_SECONDS) == 1
        return member.log_tail()
    finally:
        member.close()


def starts(member: Member, failpoints: str = "") -> bool:
    """Start a member, and return whether it serves. Otherwise it has ended."""
    try:
        member.start(failpoints=failpoints)
    except MemberError:
        assert member.wait_exit() != 0
        return False
    return True


def names(folder: Path) -> set[str]:
    """Return the names in a folder."""
    return {path.name for path in folder.iterdir()}


def slow(*values: object) -> Any:
    """Return parameters with which a test runs only among the slow ones."""
    return pytest.param(*values, marks=pytest.mark.slow)
