"""The v2 store in a running member: proposals, restarts, crashes and expiry."""

import asyncio
import http.client
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from kvorum.base import limits
from kvorum.errors import ERR_REQUEST_TOO_LARGE, ERR_REQUEST_TOO_MANY_REQUESTS, ERR_STOPPED, EtcdError
from kvorum.server.v2.store import Outcome, V2Server
from kvorum.storage.v2.errors import KEY_NOT_FOUND, V2Error
from kvorum.storage.v2.event import V2Event
from kvorum.storage.v2.request import V2Request
from tests.support.inside import WAIT_SECONDS, Inside, running_inside
from tests.support.process import Member, kvorum

pytestmark = pytest.mark.long

SECOND = 1_000_000_000


@pytest.fixture
def inside(tmp_path: Path) -> Iterator[Inside]:
    """A new member that has finished its own proposals, so that its log doesn't grow by itself."""
    with running_inside(tmp_path / "data") as inside:
        settled = threading.Event()

        def look() -> None:
            watcher = inside.node.v2.watch("/0/version", since=1)
            watcher.wake = settled.set
            if watcher.events:
                settled.set()

        inside.call(look)
        assert settled.wait(WAIT_SECONDS)
        yield inside


def put(path: str, value: str = "", ttl_seconds: float = 0) -> V2Request:
    request = V2Request("PUT", path, value)
    if ttl_seconds:
        request.expiration = time.time_ns() + int(ttl_seconds * SECOND)
    return request


def test_writes_go_through_the_log_and_return_their_event(inside: Inside) -> None:
    v2: V2Server = inside.node.v2
    before = inside.node.position.committed_index
    event = inside.run(v2.do(put("/1/k", "a\udcff")))
    assert (event.action, event.node.key, event.node.value) == ("set", "/1/k", "a\udcff")
    assert event.etcd_index == v2.index
    assert inside.node.position.committed_index == before + 1
    with pytest.raises(V2Error) as refused:
        inside.run(v2.do(V2Request("DELETE", "/1/none")))
    assert refused.value.code == KEY_NOT_FOUND
    with pytest.raises(EtcdError) as too_large:
        inside.run(v2.do(put("/1/k", "x" * 2_000_000)))
    assert too_large.value == ERR_REQUEST_TOO_LARGE()


def test_a_failed_member_refuses_reads_because_it_may_have_applied_a_part_of_a_write(inside: Inside) -> None:
    v2 = inside.node.v2
    inside.run(v2.do(put("/1/k", "v")))

    def fail_and_read() -> None:
        inside.node.store.backend.forbid_commits()
        with pytest.raises(V2Error, match="has failed"):
            v2.get("/1/k")

    inside.call(fail_and_read)


def test_the_discovery_service_leaves_half_of_the_tree_to_others(
    inside: Inside, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "V2_TREE_JSON_BYTES", 100_000)
    v2, value = inside.node.v2, "v" * 30_000
    inside.run(v2.do(put("/1/_etcd/registry/token/1", value)))
    with pytest.raises(V2Error, match="the v2 store is full"):
        inside.run(v2.do(put("/1/_etcd/registry/token/2", value)))
    inside.run(v2.do(put("/1/other", value)))


def test_a_tree_does_not_outgrow_a_snapshot(inside: Inside, monkeypatch: pytest.MonkeyPatch) -> None:
    """Writes that are not applied yet count as well."""
    monkeypatch.setattr(limits, "V2_TREE_JSON_BYTES", 100_000)
    v2, value = inside.node.v2, "\x01" * 5000

    async def write_at_once() -> list[V2Event | BaseException]:
        writes = [v2.do(put(f"/1/{number}", value)) for number in range(5)]
        return await asyncio.gather(*writes, return_exceptions=True)

    assert [type(outcome) for outcome in inside.run(write_at_once())] == [V2Event] * 3 + [V2Error] * 2
    with pytest.raises(V2Error, match="the v2 store is full"):
        inside.run(v2.do(V2Request("POST", "/1/queue", value)))
    monkeypatch.setattr(limits, "V2_TREE_JSON_BYTES", 70_000)
    creation = V2Request("POST", "/1/queue")
    creation.refresh = True  # a POST ignores it
    with pytest.raises(V2Error, match="the v2 store is full"):
        inside.run(v2.do(creation))
    directory = V2Request("PUT", "/2")
    directory.dir = True
    for request in (directory, put("/2/roles/guest", "{}")):
        inside.run(v2.do(request))
    refresh = put("/1/0", ttl_seconds=100)
    refresh.refresh = True
    inside.run(v2.do(refresh))
    for key in ("/1/0", "/1/1"):
        inside.run(v2.do(V2Request("DELETE", key)))
    inside.run(v2.do(put("/1/new", value)))


def test_writes_in_flight_leave_room_for_those_of_other_members(
    inside: Inside, monkeypatch: pytest.MonkeyPatch
) -> None:
    inside.run(inside.node.reconfigure.add_member(["http://127.0.0.1:1"], is_learner=True))
    monkeypatch.setattr(limits, "V2_TREE_JSON_BYTES", 100_000)
    inside.call(lambda: setattr(inside.node.v2, "peer_without_v2", lambda: None))  # it never connects

    async def write_at_once() -> list[V2Event | BaseException]:
        writes = [inside.node.v2.do(put(f"/1/{number}", "x" * 30_000)) for number in range(3)]
        return await asyncio.gather(*writes, return_exceptions=True)

    assert inside.run(write_at_once())[2] == ERR_REQUEST_TOO_MANY_REQUESTS()


def test_reads_with_a_quorum_need_no_entry(inside: Inside) -> None:
    v2 = inside.node.v2
    inside.run(v2.do(put("/1/k", "a")))
    before = inside.node.position.committed_index
    answers: list[Outcome] = []
    answered = threading.Event()

    def done(outcome: Outcome) -> None:
        answers.append(outcome)
        if len(answers) == 2:
            answered.set()

    inside.call(lambda: v2.quorum_get("/1/k", False, False, done))
    inside.call(lambda: v2.quorum_get("/1/none", False, False, done))
    assert answered.wait(WAIT_SECONDS)
    read, refused = answers
    assert isinstance(read, V2Event)
    assert read.node.value == "a"
    assert isinstance(refused, V2Error)
    assert inside.node.position.committed_index == before


def test_keys_expire_by_a_log_entry_that_is_proposed_only_when_one_is_due(inside: Inside) -> None:
    v2 = inside.node.v2
    inside.run(v2.do(put("/1/later", ttl_seconds=3600)))
    before = inside.node.position.committed_index
    inside.skip(5)
    assert inside.node.position.committed_index == before
    expired = threading.Event()
    watcher = inside.call(lambda: v2.watch("/1/soon"))
    watcher.wake = expired.set
    inside.run(v2.do(put("/1/other", ttl_seconds=0.2)))
    watcher = inside.call(lambda: v2.watch("/1/other"))
    watcher.wake = expired.set
    assert expired.wait(WAIT_SECONDS)
    event = watcher.take()
    assert event is not None
    assert event.action == "expire"
    assert inside.node.position.committed_index >= before + 2
    assert inside.call(lambda: v2.get("/1/later")).node.ttl > 3500


def test_other_writes_do_not_wait_until_very_many_keys_have_expired(
    inside: Inside, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kvorum.storage.v2.store.V2_EXPIRIES_PER_ENTRY", 10)
    v2, answered = inside.node.v2, threading.Event()
    outcomes: list[Outcome] = []

    def done(outcome: Outcome) -> None:
        outcomes.append(outcome)
        answered.set()

    def write_after_first_expiry() -> None:
        if not events.closed:
            events.remove()
            v2.propose(put("/1/other"), done)

    def prepare() -> int:
        soon = time.time_ns() + SECOND // 5
        for number in range(95):
            v2.store.set(f"/1/many/{number:02}", False, "", soon + min(number, 60))
        events.wake = write_after_first_expiry
        return v2.index

    events = inside.call(lambda: v2.watch("/1/many", recursive=True, stream=True))
    expiries = inside.call(lambda: v2.watch("/1/many", recursive=True, stream=True))
    expired = threading.Event()
    expiries.wake = lambda: expired.set() if len(expiries.events) == 2 * 95 else None
    began = inside.call(prepare)
    before = inside.node.position.committed_index
    assert answered.wait(WAIT_SECONDS)
    assert expired.wait(WAIT_SECONDS)
    keys = [event.node.key for event in expiries.events if event.action == "expire"]
    assert keys == [f"/1/many/{number:02}" for number in range(95)]
    (written,) = outcomes
    assert isinstance(written, V2Event)
    assert written.index == began + 11, "only the first ten keys have expired before"
    # Those with the same time expire together: 6 times ten, then 35.
    assert inside.call(lambda: inside.node.position.committed_index) == before + 1 + 7


def test_waiting_requests_get_an_error_when_the_member_stops(tmp_path: Path) -> None:
    with running_inside(tmp_path / "data") as inside:
        v2 = inside.node.v2
    outcomes: list[Outcome] = []
    v2.propose(put("/1/k"), outcomes.append)
    assert outcomes == [ERR_STOPPED()]


def test_a_crash_and_a_restart_lose_nothing(tmp_path: Path) -> None:
    """Tree, index and history survive, whether they were in the database or only in the log."""
    with Member(kvorum(), tmp_path / "data", flags=["--snapshot-count=30"]) as member:
        bodies: list[bytes] = []
        indices: list[str | None] = []
        for crash in (True, False):
            with closing(http.client.HTTPConnection("127.0.0.1", member.client_port, timeout=20)) as client:

                def ask(method: str, target: str) -> bytes:
                    client.request(method, "/v2/keys" + target)
                    response = client.getresponse()
                    body = response.read()
                    if method == "GET" and "wait" not in target:
                        indices.append(response.getheader("X-Etcd-Index"))
                        bodies.append(body)
                    return body

                for number in range(25):
                    ask("POST", f"/queue?value={number}")
                    ask("PUT", f"/dir/{number % 5}?value={number}&ttl=86400")
                ask("DELETE", "/dir/3")
                ask("PUT", "/k?value=first")
                ask("GET", "/?recursive=true&sorted=true")
            if crash:
                member.kill()
            else:
                member.stop()
            member.start()
            with closing(http.client.HTTPConnection("127.0.0.1", member.client_port, timeout=20)) as client:
                ask("GET", "/?recursive=true&sorted=true")
                assert without_ttl(bodies[-1]) == without_ttl(bodies[-2])
                # Each start publishes the member's name, which is one more change, as in etcd.
                assert int(indices[-1] or 0) in (int(indices[-2] or 0), int(indices[-2] or 0) + 1)
                seen = ask("GET", f"/dir/3?wait=true&waitIndex={int(indices[-2] or 0) - 1}")
                assert b'"action":"delete","node":{"key":"/dir/3"' in seen


def without_ttl(body: bytes) -> bytes:
    return b"".join(part.split(b",", 1)[1] if part[:1].isdigit() else part for part in body.split(b'"ttl":'))
