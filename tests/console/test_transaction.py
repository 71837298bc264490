"""The builder's transactions, and their code."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from kvorum.client import EVERYTHING, Client
from kvorum.console import limits
from tests.support import process
from tests.support.clients.console import Console, RefusedCallError

pytestmark = pytest.mark.long

NASTY: Final = b"--help \"'\nEND\n$(exit) `exit` {0} %q\\" + bytes(range(256)) + b"\\"
EMPTY: Final[dict[str, Any]] = {"when": [], "then": [], "otherwise": []}


@pytest.fixture
def lease(client: Client) -> Iterator[int]:
    with client.lease(600) as granted:
        yield granted.id


def prepare(client: Client, lease: int) -> dict[str, Any]:
    """Write some keys, and return a transaction for them whose comparisons are true."""
    created = client.put(NASTY, "first").revision
    client.put(NASTY, NASTY)
    for key in ("old/1", "old/2", "kept", "kept2", "k"):
        client.put(key, "old", lease=lease)
    return {
        "when": [
            {"target": "value", "key": NASTY, "relation": "=", "value": NASTY},
            {"target": "version", "key": NASTY, "relation": "!=", "number": "01"},
            {"target": "create_revision", "key": NASTY, "relation": "<", "number": str(created + 1)},
            {"target": "mod_revision", "key": NASTY, "relation": ">", "number": str(created)},
        ],
        "then": [
            {"action": "put", "key": NASTY, "value": NASTY[::-1], "lease": f"{lease:x}"},
            {"action": "put", "key": "kept", "value": "-1", "keeps_lease": True},
            {"action": "put", "key": "kept2", "value": ""},
            {"action": "get", "key": "", "is_prefix": True, "limit": "2"},
            {"action": "delete", "key": "old/", "is_prefix": True},
            {"action": "delete", "key": "k"},
        ],
        "otherwise": [{"action": "delete", "key": "", "is_prefix": True}, {"action": "get", "key": NASTY}],
    }


def run(way: str, fields: dict[str, Any], console: Console) -> None:
    code = console.call("transaction_code", **fields)
    if way == "console":
        console.call("transaction", **fields)
    elif way == "python":
        exec(code["python"], {})
    else:
        folders = [
            str(Path(program).parent) for program in (process.distro_binary("etcdctl"), sys.executable)
        ]
        variables = {"PATH": os.pathsep.join(folders)}
        subprocess.run(["/bin/sh", "-c", code["etcdctl"]], env=variables, check=True, timeout=60)


@pytest.mark.parametrize("way", ["console", "etcdctl", "kvorumctl", "python"])
def test_the_code_does_the_same_as_the_console(
    way: str, console: Console, client: Client, lease: int
) -> None:
    fields = prepare(client, lease)
    if way != "etcdctl":
        fields["when"].append({"target": "lease", "key": "kept", "relation": "=", "lease": f"{lease:x}"})
    if not way.endswith("ctl"):
        exists = {"target": "version", "is_prefix": True, "relation": ">", "number": "0"}
        fields["when"] += [exists | {"key": "old/"}, exists | {"key": ""}]
        assert console.call("transaction_code", **fields)["etcdctl"] is None
    run(way, fields, console)
    stored = {kv.key: (kv.value, kv.lease) for kv in client.range(EVERYTHING)}
    assert stored == {NASTY: (NASTY[::-1], lease), b"kept": (b"-1", lease), b"kept2": (b"", 0)}
    run(way, fields, console)  # now a comparison is false
    assert client.count(EVERYTHING) == 0


@pytest.mark.parametrize("way", ["console", "etcdctl", "python"])
def test_a_key_that_is_created_has_no_lease_to_keep(way: str, console: Console, client: Client) -> None:
    put = {"action": "put", "key": "new", "value": "", "keeps_lease": True}
    missing = {"target": "version", "key": "new", "relation": "=", "number": "0"}
    run(way, EMPTY | {"when": [missing] if way == "etcdctl" else [], "then": [put]}, console)
    assert client.count("new") == 1


def test_the_results_are_bounded(console: Console, client: Client, lease: int) -> None:
    *_, read, many, one = console.call("transaction", **prepare(client, lease))["results"]
    assert (read["count"], many, one) == (6, {"deleted": 2}, {"deleted": 1})
    assert [len(row["preview"]) for row in read["rows"]] == [limits.PREVIEW_BYTES, 3]
    client.put(b"z" * 600_000, "")
    reads = [{"action": "get", "key": "z", "is_prefix": True, "limit": "1"}] * 2
    assert console.call("transaction", **EMPTY | {"then": reads})["results"] == [{"rows": [], "count": 1}] * 2


def test_a_write_with_too_large_an_answer_is_not_called_refused(console: Console, client: Client) -> None:
    client.put("large", bytes(1_000_000))
    steps = [{"action": "put", "key": "done", "value": ""}, *[{"action": "get", "key": "large"}] * 68]
    with pytest.raises(RefusedCallError, match="503 uncertain"):
        console.call("transaction", **EMPTY | {"then": steps})
    assert [kv.version for kv in client.range("done")] == [1]


def test_invalid_steps_are_refused(console: Console) -> None:
    for step in (
        {"action": "delete", "key": ""},
        {"action": "get", "key": "", "is_prefix": True, "limit": "0"},
        {"action": "put", "key": "a", "value": "", "lease": "f" * 16},
        {"action": "put", "key": "a", "value": "v" * limits.TRANSACTION_BYTES},
    ):
        for name in ("transaction", "transaction_code"):
            with pytest.raises(RefusedCallError, match="400 invalid"):
                console.call(name, **EMPTY | {"otherwise": [step]})
