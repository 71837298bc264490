"""Arguments from missing settings, secrets in errors, and objects that the program has dropped."""

import gc
import secrets

import pytest

from kvorum import etcd3
from kvorum.client import Tls
from kvorum.etcd3.transport import Channel
from tests.client.transport.test_secrets import leaks
from tests.support.waiting import wait_until


def test_a_call_with_a_missing_setting_is_refused_before_it_is_sent():
    closed = etcd3.client()
    closed.close()
    for call, message in (
        (lambda: closed.delete_prefix(""), "every key"),
        (lambda: closed.get("a", revision=-1), "revision=-1"),
        (lambda: closed.get_prefix("a", limit=-1), "limit=-1"),
        (lambda: closed.get_prefix("a", max_mod_revision=-1), "max_mod_revision=-1"),
        (lambda: closed.get_range_response("a", None), "range_end is None"),
        (lambda: closed.watcher.add_callback("", print), "watch_prefix"),
        (lambda: closed.watcher.add_callback("a", print, start_revision=-1), "start_revision=-1"),
        (lambda: closed.compact(-1), "revision=-1"),
        (lambda: closed.lease(None), "ttl=60"),
        (lambda: closed.lock("a", ttl=-1).acquire(), "ttl=60"),
        (lambda: closed.put("a", None), "not NoneType"),
        (lambda: etcd3.client(cert_cert="a.pem", cert_key="a.key"), "ca_cert="),
        (lambda: etcd3.client(user="", password="secret"), "both user and password"),
        (lambda: etcd3.Endpoint("a", 1, secure=False, creds=Tls()), "secure=True"),
    ):
        with pytest.raises((ValueError, TypeError), match=message):
            call()


def test_a_key_in_place_of_its_file_is_not_shown():
    secret = secrets.token_hex(8)
    text = f"-----BEGIN PRIVATE KEY-----\n{secret}"
    for key in (text, text.encode()):
        for ca in (None, __file__):
            assert leaks(lambda: etcd3.client("a", 1, ca, key, __file__), secret, raises=ValueError) == []  # noqa: B023


def test_an_object_has_a_repr_before_it_is_complete():
    kinds = etcd3.Etcd3Client, etcd3.Endpoint, etcd3.Lock, etcd3.Lease, etcd3.Member, etcd3.watch.Watcher
    for kind in (*kinds, Channel, etcd3.events.PutEvent, etcd3.transactions.Value):
        assert kind.__name__ in repr(kind.__new__(kind))


def test_dropped_iterators_and_clients_end_their_work(member):
    client = etcd3.client(member.endpoint)
    unread, read, kept = (client.watch("a")[0] for _ in range(3))
    client.put("a", "1")
    assert next(read).value == b"1"
    tasks = client.watcher._running.tasks
    del unread, read
    wait_until(lambda: len(tasks) == 1)

    thread = client.channel.portal._thread
    client.put("a", "2")
    del client
    gc.collect()
    assert [next(kept).value for _ in range(2)] == [b"1", b"2"]
    del kept
    wait_until(lambda: gc.collect() >= 0 and not thread.is_alive(), "the end of the thread", 30, 0.2)
