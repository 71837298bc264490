"""An exception in a request's callback fails only that request; the member and other requests continue."""

import asyncio
import http.client
import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import pytest

from kvorum.cluster import conf_changes
from kvorum.errors import EtcdError
from tests.state.auth.users import http_ask, http_call
from tests.support.client import Client, op_put
from tests.support.inside import WAIT_SECONDS, Inside, running_inside
from tests.support.ports import free_port
from tests.support.waiting import wait_until


@pytest.fixture(scope="module")
def inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    with running_inside(tmp_path_factory.mktemp("callbacks") / "d") as running:
        with Client(running.endpoint) as client:
            for first in range(0, 2000, 100):  # more than one slice of hashing
                client.txn(success=[op_put(b"key %d" % (first + at), b"v" * 1000) for at in range(100)])
        yield running


def serves(inside: Inside) -> None:
    """Check that the member still writes and reads."""
    assert not inside.member.failed.done(), inside.member.failed.result()
    with Client(inside.endpoint) as client:
        client.put(b"k", b"v")
        assert client.get(b"k") == b"v"


def fails(*_arguments: object) -> None:
    raise RuntimeError("a fault of the caller")


def test_a_failing_read_gets_an_error_and_its_batch_continues(inside: Inside) -> None:
    told: list[EtcdError | None] = []
    ran = threading.Event()

    def fails_once(error: EtcdError | None) -> None:
        told.append(error)
        if error is None:
            fails()

    def ask() -> None:
        inside.node.reader.linearizable.wait(fails)
        inside.node.reader.linearizable.wait(fails_once)
        inside.node.reader.linearizable.wait(lambda error: ran.set())

    inside.call(ask)
    assert ran.wait(WAIT_SECONDS)
    assert [error if error is None else error.message for error in told] == [None, "internal error"]
    serves(inside)


def wait_for_a_compaction(inside: Inside, done: Callable[..., None]) -> None:
    store = inside.node.store
    store.compact(max(store.compact_revision, 1) + 1)
    inside.node.background_jobs.when_compacted(done)
    inside.node.background_jobs.compact()


def observe(inside: Inside, done: Callable[..., None]) -> None:
    inside.node.key_observers.observe_key(b"k", done)


def change_a_member(inside: Inside, done: Callable[..., None]) -> None:
    inside.node.reconfigure.propose(conf_changes.removing(12345), done)


def wait_for_an_entry(inside: Inside, done: Callable[..., None]) -> None:
    inside.node.auth.when_applied(0, done)


@pytest.mark.parametrize(
    "ask",
    [
        wait_for_a_compaction, observe, change_a_member, wait_for_an_entry,
    ],
)  # fmt: skip
def test_a_failing_callback_does_not_stop_the_member(inside: Inside, ask: Callable[..., None]) -> None:
    ran = threading.Event()

    def both() -> None:
        ask(inside, fails)
        ask(inside, lambda *_: ran.set())

    inside.call(both)
    serves(inside)
    assert ran.wait(WAIT_SECONDS)


SURROGATE: Final = "http://\ud800:1"


def test_a_lone_surrogate_in_a_peer_url(inside: Inside) -> None:
    url = f"http://{inside.endpoint}/v2/members/1"
    assert http_ask("PUT", url, json={"peerURLs": [SURROGATE]})[0] == 404
    serves(inside)


def test_a_change_that_cannot_be_encoded_is_not_retried(inside: Inside) -> None:
    change = conf_changes.updating(conf_changes.MemberInfo(1, (SURROGATE,)))
    with pytest.raises(UnicodeEncodeError):
        inside.call(lambda: inside.node.reconfigure.propose(change, fails))
    inside.skip(1)  # the next tick proposes changes that found no leader
    serves(inside)


@pytest.mark.parametrize("where", ["/v2/members/%ED%A0%80", "/v2/keys/%ED%A0%80", "/v2/auth/users/%ED%A0%80"])
def test_a_lone_surrogate_in_the_path(inside: Inside, where: str) -> None:
    for method in ("GET", "PUT", "POST", "DELETE"):
        body = json.dumps({"peerURLs": ["no URL"], "user": "\ud800", "password": "\ud800"}).encode()
        headers = {"Content-Type": "application/json"}
        assert http_call(method, f"http://{inside.endpoint}{where}", body, headers)[0] < 500
    serves(inside)


@pytest.mark.long
def test_a_client_disconnects_while_its_hash_is_computed(inside: Inside) -> None:
    """The hash stops, and the member continues."""
    with Client(inside.endpoint) as client:
        for _ in range(400):  # the hash takes dozens of turns
            client.txn(success=[op_put(b"%d" % number, b"") for number in range(128)])
    store, finished = inside.node.store, inside.node.background_jobs.hashes.revision_seconds

    async def hang_up() -> None:
        connection = http.client.HTTPConnection(inside.member._ports.peer_urls[0].address, timeout=20)
        connection.request("GET", "/members/hashkv", json.dumps({"revision": store.revision}))
        while not store.compactions.pins:  # noqa: ASYNC110  # it may end within a few milliseconds
            await asyncio.sleep(0)
        connection.close()

    before = finished.count
    inside.run(hang_up())
    wait_until(lambda: not inside.call(lambda: bool(store.compactions.pins)), "the end of the hash")
    assert finished.count == before
    serves(inside)


@pytest.mark.slow
@pytest.mark.parametrize(
    "redirection",
    ["2>&-", "<&- >&- 2>&-", "2>/dev/full", ""],
    ids=["closed", "all closed", "full disk", "broken pipe"],
)
def test_a_member_that_cannot_log_continues_to_serve(tmp_path: Path, redirection: str) -> None:
    """Also, no log line is written to a file that reuses a closed descriptor.

    A shell redirects the streams. With ``preexec_fn``, grpcio sometimes aborts the fork of this process.
    """
    client, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    command = [
        sys.executable, "-m", "kvorum.main", f"--data-dir={tmp_path}/d", "--log-level=debug",
        f"--listen-client-urls={client}", f"--advertise-client-urls={client}",
        f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
        f"--initial-cluster=default={peer}",
    ]  # fmt: skip
    reading, writing = os.pipe()
    os.close(reading)
    running = subprocess.Popen(["sh", "-c", f'exec "$@" {redirection}', "sh", *command], stderr=writing)
    os.close(writing)
    try:
        wait_until(lambda: _is_ready(client) or running.poll() is not None, "it starts")
        assert running.poll() is None
        with Client(client.removeprefix("http://")) as speaking:
            speaking.put(b"k", b"v")
            assert speaking.get(b"k") == b"v"
    finally:
        running.send_signal(signal.SIGTERM)
        code = running.wait(WAIT_SECONDS)
    assert code in (0, -signal.SIGTERM)
    files = [path for path in (tmp_path / "d").rglob("*") if path.is_file()]
    assert [path for path in files if b'"caller"' in path.read_bytes()] == []


def _is_ready(url: str) -> bool:
    try:
        return http_ask("GET", f"{url}/readyz")[0] == 200
    except OSError:
        return False
