"""Right uses and mistakes of ``kvorum.etcd3``. Nothing runs this file."""
# ruff: noqa: T201

from ipaddress import ip_address
from typing import assert_type

from kvorum import etcd3
from kvorum.etcd3.events import PutEvent
from kvorum.etcd3.watch import WatchResponse


def hosts() -> None:
    etcd3.client(host=None)
    etcd3.client(host=ip_address("::1"))


def keys() -> int:
    with etcd3.client(host="localhost", port=2379, timeout=5) as etcd, etcd.lock("a", ttl=5) as lock:
        assert_type(lock.is_acquired(), bool)
        value, metadata = etcd.get("a", serializable=True)
        if value is not None and metadata is not None:
            assert_type(value, bytes)
            assert_type(metadata.mod_revision, int)
        for found, about in etcd.get_prefix("a", keys_only=True):
            assert_type((found, about.key), tuple[bytes, bytes])
        etcd.put("a", b"b", lease=etcd.lease(5))
        assert_type(etcd.delete("a"), bool)
        etcd.get("a")[0].decode()  # mistake
        etcd.put("a", 1)  # mistake
        etcd.get_prefix("a", key_only=True)  # mistake
        etcd3.clinet()  # mistake
        return 1


def transactions(etcd: etcd3.Etcd3Client) -> None:
    make = etcd.transactions
    compare = [make.value("a") == "b", make.version("a") > 0, make.mod("a") != 3]
    succeeded, _ = etcd.transaction(compare=compare, success=[make.put("a", "b")], failure=[make.get("a")])
    assert_type(succeeded, bool)
    etcd.transaction(compare=[make.value("a") == 1])  # mistake
    etcd.transaction(compare=[], success=[make.value("a") == "b"])  # mistake


def watches(etcd: etcd3.Etcd3Client) -> None:
    def changed(response: WatchResponse | Exception) -> None:
        if isinstance(response, WatchResponse):
            assert_type([event.key for event in response.events], list[bytes])

    events, cancel = etcd.watch_prefix("a", start_revision=1)
    event = next(events)
    if isinstance(event, PutEvent):
        assert_type(event.value, bytes)
    cancel()
    try:
        etcd.cancel_watch(etcd.add_watch_callback("a", changed))
    except etcd3.exceptions.ConnectionFailedError:
        etcd.add_watch_callback("a", lambda: None)  # mistake
    print(event.vaule)  # mistake
