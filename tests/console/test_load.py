"""The busiest clients and the slow requests."""

import json

import pytest

from kvorum.client import Client
from kvorum.diagnosis.slow import STEPS, SlowRequest, grouped
from kvorum.tools.ctl.main import main
from tests.support import process
from tests.support.clients.console import Console, console_of
from tests.support.cluster import forming


@pytest.mark.long
def test_the_calls_of_consoles_are_not_among_the_busiest_clients(tmp_path, capfd):
    """The console of a member calls the other members as any client does."""
    with forming(tmp_path, [process.kvorum()] * 2, ["--enable-v2"]) as cluster:
        first, second = cluster.members
        with Console("--endpoints", second.url) as separate, Client(second.endpoint) as client:
            for console in (console_of(first), separate):
                with console.stream("changes", prefix="seen/") as changes:
                    next(changes)
                    console.call("history", key="seen/key", revision=0)
                    console.call("v2_node", key="/")
                    client.put("app/key", "value")
                    top = console.call("top")
                assert [(row["method"], row["prefix"]) for row in top["rows"] if row["prefix"]] == [
                    ("Put", "app/")
                ]
                assert not {"Top", "v2 GET"} & {row["method"] for row in top["rows"]}
                assert top["console_requests"] > 0
            assert main(["--endpoints", first.endpoint, "top", "-w", "json"]) == 0
    assert "seen/" in {row["prefix"] for row in json.loads(capfd.readouterr().out)["rows"]}


def request(user, address, method, **steps):
    steps = dict.fromkeys(STEPS, 0.0) | steps
    return SlowRequest("m1", 0, method, b"", b"", user, "", address, "OK", 0, sum(steps.values()), steps, "")


def test_slow_requests_are_grouped_by_caller_and_method():
    groups = grouped(
        [
            request("ann", "10.0.0.1:1000", "Range", apply=1),
            request("ann", "10.0.0.1:1000", "Put", disk=2),
            request("bob", "10.0.0.1:1001", "Put", queue=4),
            request("ann", "[::1]:1000", "Put", sending=0.5),
            request("ann", "10.0.0.1:1002", "Put", disk=1, consensus=2),
        ]
    )
    assert groups == [
        ("ann", "", "10.0.0.1", "Put", [1, 4], 5, 3, "disk"),
        ("bob", "", "10.0.0.1", "Put", [2], 4, 4, "queue"),
        ("ann", "", "10.0.0.1", "Range", [0], 1, 1, "apply"),
        ("ann", "", "::1", "Put", [3], 0.5, 0.5, "sending"),
    ]
