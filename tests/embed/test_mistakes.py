"""Arguments from missing settings, secrets in errors, and objects that the program has dropped."""

import asyncio
import gc
import os
import secrets
import weakref
from contextlib import closing

import pytest

from kvorum.embed import Cluster, Link, LoopMember, Member
from tests.client.transport.test_secrets import leaks
from tests.support.waiting import wait_until

SECRET = secrets.token_hex(8)
PEERS = {"name": "a", "peers": "a=127.0.0.1:1", "data_dir": "a"}


@pytest.mark.parametrize("kind", [Member, LoopMember])
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        *(({"data_dir": value}, "leave the argument out") for value in (None, "", " ")),
        ({"data_dir": "a", "flags": {"data-dir": "b"}}, "only one"),
        *(({"name": value}, 'name="a"') for value in (None, "")),
        *(({"trusted_ca_file": value}, "leave it out") for value in (None, "", [], [""])),
        ({"client_cert_auth": None}, "leave it out"),
        ({"client_cert_auth": True}, "listen-client-urls="),
        ({"cert_file": "a.pem", "key_file": "a.key"}, "listen-client-urls="),
        ({**PEERS, "peer_client_cert_auth": True}, "peer-cert-file"),
        ({**PEERS, "peer_auto_tls": True, "listen_peer_urls": "http://127.0.0.1:1"}, "listen-peer-urls="),
    ],
)
def test_a_member_that_would_lose_data_or_protection_is_refused(kind, arguments, message):
    with pytest.raises((ValueError, TypeError), match=message):
        kind(**arguments)


@pytest.mark.parametrize("kind", [Member, LoopMember, lambda *flags, **more: Cluster(1, *flags, **more)])
def test_a_refusal_shows_no_secret(kind):
    for call in (
        lambda: kind(discovery_password=SECRET, cert_file=""),
        lambda: kind({"discovery-password": SECRET.encode()}),
        lambda: kind([f"--discovery-password={SECRET}"]),
        lambda: kind(key_file=f"-----BEGIN PRIVATE KEY-----\n{SECRET}"),
        lambda: kind(listen_client_urls=f"http://app:{SECRET}@127.0.0.1:1"),
        lambda: Link(f"http://app:{SECRET}@127.0.0.1:1"),
    ):
        assert leaks(call, SECRET) == []


def test_refused_peers_and_a_failed_start_show_no_secret():
    for peers in (f"a=http://app:{SECRET}@127.0.0.1:1", {"a": f"http://app:{SECRET}@127.0.0.1:1"}):
        assert leaks(lambda: Member(**PEERS | {"peers": peers}), SECRET) == []  # noqa: B023
    assert leaks(lambda: asyncio.run(LoopMember(discovery_password=SECRET, unknown=1).start()), SECRET) == []


@pytest.mark.parametrize("kind", [Member, LoopMember, Cluster, Link])
def test_an_object_has_a_repr_before_it_is_complete(kind):
    assert kind.__name__ in repr(kind.__new__(kind))


def is_freed(reference):
    def check():
        gc.collect()
        return reference() is None

    return wait_until(check)


@pytest.mark.long
def test_what_the_program_drops_is_freed():
    member = Member().start()
    client = member.client()
    client.put("a", "b")
    thread, lock = client._portal._thread, member.client().lock("door")
    lock.acquire()
    del client
    gc.collect()
    wait_until(lambda: not thread.is_alive())
    (user_of_the_lock,) = member._clients
    member.close()
    assert user_of_the_lock.closed

    directory, dropped = member.start().data_dir, weakref.ref(member)
    member.stop()
    del member
    is_freed(dropped)
    wait_until(lambda: not os.path.exists(directory))


@pytest.mark.long
def test_a_dropped_member_serves_its_clients_and_keeps_its_data(tmp_path):
    member = Member(data_dir=tmp_path).start()
    client, dropped = member.client(), weakref.ref(member)
    del member
    gc.collect()
    with closing(client):
        client.put("a", "b")
    dropped().stop()
    is_freed(dropped)
    with Member(data_dir=tmp_path) as again:
        assert again.client().get("a").text == "b"
