"""A member's services start in order, and all of them stop, in reverse order."""

import asyncio
import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from kvorum.runtime.services import Services
from kvorum.telemetry.logging import Logger
from tests.support.client import Client
from tests.support.inside import running_inside


def listed(events, lines, *failing):
    """Return the services a, b and c. Only b has coroutines."""

    def step(name):
        events.append(name)
        if name in failing:
            raise OSError(name)

    async def later(name):
        await asyncio.sleep(0)
        step(name)

    services = Services(Logger([SimpleNamespace(write=lambda _level, line: lines.append(json.loads(line)))]))
    services.add("a", start=lambda: step("start a"), stop=lambda: step("stop a"))
    services.add("b", start=lambda: later("start b"), stop=lambda: later("stop b"))
    services.add("c", start=lambda: step("start c"), stop=lambda: step("stop c"))
    return services


def test_services_stop_once_in_reverse_order() -> None:
    events = []
    services = listed(events, [])
    for step in (services.start, services.stop, services.stop):
        asyncio.run(step())
    assert events == ["start a", "start b", "start c", "stop c", "stop b", "stop a"]


def test_all_services_stop_after_a_failed_start() -> None:
    events = []
    services = listed(events, [], "start b")
    with pytest.raises(OSError, match="start b"):
        asyncio.run(services.start())
    asyncio.run(services.stop())
    assert events == ["start a", "start b", "stop c", "stop b", "stop a"]


def test_each_failed_stop_is_logged_and_skips_no_other() -> None:
    events, lines = [], []
    with pytest.raises(OSError, match="stop c"):
        asyncio.run(listed(events, lines, "stop b", "stop c").stop())
    assert events == ["stop c", "stop b", "stop a"]
    assert [(line["level"], line["service"]) for line in lines] == [("error", "c"), ("error", "b")]


def test_a_member_closes_its_files_after_a_failed_stop(tmp_path: Path) -> None:
    def fail() -> None:
        raise OSError("cannot stop")

    with running_inside(tmp_path) as inside:
        with Client(inside.endpoint) as client:
            client.put(b"colour", b"green")
        inside.member._services.add("broken", stop=fail)
        with pytest.raises(OSError, match="cannot stop"):
            inside.run(inside.member.stop())
    with running_inside(tmp_path) as inside, Client(inside.endpoint) as client:  # it needs the lock
        assert client.range(b"colour").kvs[0].value == b"green"
