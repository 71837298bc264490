"""Right uses and mistakes of the blocking client. Nothing runs this file."""
# ruff: noqa: T201, SIM117

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import assert_type

import kvorum.client
from kvorum.client import (
    Cached,
    Client,
    CompactedError,
    Comparison,
    Delete,
    EtcdError,
    Event,
    Get,
    Instance,
    KeyValue,
    KeyValues,
    Leadership,
    Lease,
    Put,
    Subscription,
    Tls,
    Transaction,
    Txn,
    Watch,
    from_environment,
    lease_of,
    missing,
    mod_revision,
    prefix,
    value,
    version,
)


def clients() -> None:
    Tls(ca=Path("ca.pem"), cert=Path("app.pem"), key=Path("app.key"))
    assert_type(kvorum.client.Client(["a:1", "b:1"], timeout=None, tls=Tls(ca="ca.pem")), Client)
    with Client(**from_environment()) as etcd:
        assert_type(etcd.with_timeout(1), Client)
    from kvorum.client import Clinet as Clinet  # mistake

    kvorum.client.prefx("a")  # mistake
    Client(host="localhost")  # mistake
    Client(tls=True)  # mistake


def keys(etcd: Client) -> None:
    assert_type(etcd.get("a"), KeyValue | None)
    assert_type(etcd.range(prefix(b"a"), sort_by="version")[0].text, str)
    assert_type(etcd.scan(prefix("a")), Iterator[KeyValue])
    assert_type(etcd.put("a", b"b").revision, int)
    assert_type(etcd.delete(prefix("a")).deleted, int)
    print(etcd.get_json("a", {})["size"])
    print(etcd.get("a").value)  # mistake
    etcd.get(prefix("a"))  # mistake
    etcd.put("a", 1)  # mistake
    etcd.put("a", None)  # mistake
    etcd.range("a", sort_by="size")  # mistake
    etcd.get_prefix("a")  # mistake


def leases(etcd: Client) -> None:
    with etcd.lease(10) as lease:
        assert_type(lease, Lease)
        etcd.put("a", "", lease=lease)
        etcd.put("a", "", lease=lease.id)
        etcd.leases.revoke(lease)
        etcd.txn(when=[lease_of("a") == lease, lease_of("a") != 0], then=[Put("a", "", lease)])
        lease.ttl = 5  # mistake
    etcd.put("a", "", ttl=10)
    etcd.put("a", "", lease=etcd.leases.grant(10))
    etcd.put("a", "", lease="7")  # mistake
    etcd.put("a", "", lease=etcd.lock("a"))  # mistake
    etcd.put("a", "", ttl="10")  # mistake


def comparisons(etcd: Client, found: KeyValue) -> None:
    assert_type(version("a") == 1, Comparison)
    assert_type(value("a") != b"b", Comparison)
    when = [version("a") < 1, version("a") <= 1, value("a") > "b", value("a") >= "b", missing("a")]
    result = etcd.txn(when, [Put("a", "b"), Txn(then=[Delete("a")])], otherwise=(Get("a"),))
    if result and isinstance(read := result.results[0], KeyValues):
        assert_type(read[0], KeyValue)
    etcd.txn(when=[mod_revision("a") == found.mod_revision])
    etcd.txn(when=[version("a") == "1"])  # mistake
    etcd.txn(when=[value("a") == 1])  # mistake
    etcd.txn(when=[value("a") == found])  # mistake
    etcd.txn(when=[version("a") > "1"])  # mistake
    etcd.txn(when=[value("a") <= 1])  # mistake
    etcd.txn(when=[found.version == 1])  # mistake
    etcd.txn(when=[version("a")])  # mistake
    etcd.txn(when=missing("a"))  # mistake
    etcd.txn(then=[etcd.put("a", "b")])  # mistake


def watches(etcd: Client) -> None:
    def changed(event: Event) -> None:
        print(event.key)

    def of_text(text: str) -> None:
        print(text)

    with closing(etcd.watch("a")) as events:
        assert_type(events, Watch)
        assert_type(next(events), Event)
        assert_type(events.batch(wait_seconds=1), Sequence[Event])
    with etcd.on_change(prefix("a"), changed, on_error=print) as subscription:
        assert_type(subscription, Subscription)
        assert_type(subscription.error, Exception | None)
    etcd.on_change("a", lambda event: assert_type(event.value, bytes)).cancel()
    etcd.on_change("a", of_text)  # mistake
    etcd.on_change("a", lambda: None)  # mistake
    etcd.on_change("a", changed, on_error=changed)  # mistake


def recipes(etcd: Client) -> None:
    with etcd.cached("a/") as texts, etcd.cached("a/", int) as numbers, etcd.cached("a/", bytes) as raw:
        assert_type(texts, Cached[str])
        assert_type(numbers.get("a"), int | None)
        assert_type(raw.copy(), dict[str, bytes])
        assert_type(next(texts.changes()), int)
        mapping: Mapping[str, int] = numbers
        print(mapping, etcd.cached("a/", json.loads)["a"]["size"])
        texts["a"] = "b"  # mistake
        texts[b"a"]  # mistake
    etcd.cached("a/", str.split)  # mistake
    assert_type(next(etcd.election("a").observe()), KeyValue)
    assert_type(next(etcd.registry("a").follow()), Sequence[Instance])
    etcd.lock("a").acquire(timeout=1)  # mistake


def functions(etcd: Client) -> None:
    def allocate(txn: Transaction) -> int:
        found = txn.get("next")
        txn.put("next", 1)  # mistake
        return int(found.text) if found else 0

    def lead(leadership: Leadership) -> str:
        etcd.txn(when=[leadership.held])
        return "done"

    assert_type(etcd.transact(allocate), int)
    assert_type(etcd.transact(lambda txn: txn.get("a")), KeyValue | None)
    assert_type(etcd.election("a").run_as_leader(lead), str | None)
    assert_type(etcd.election("a").is_leader, bool)
    etcd.transact(lambda: 1)  # mistake
    etcd.election("a").run_as_leader(allocate)  # mistake
    etcd.election("a").is_leader()  # mistake


def blocks_do_not_swallow_exceptions(etcd: Client) -> int:
    """Otherwise the function could end without a result."""
    with Client(), etcd.lease(1), etcd.watch("a"), etcd.on_change("a", print), etcd.cached("a"):
        with etcd.lock("a"), etcd.semaphore("a", 2), etcd.queue("a").job(), etcd.election("a") as election:
            with election.observe(), etcd.registry("a").follow(), etcd.registry("a").register("b"):
                return 1


def blocks_fit_an_exit_stack(etcd: Client, stack: ExitStack) -> None:
    assert_type(stack.enter_context(Client()), Client)
    assert_type(stack.enter_context(etcd.lease(1)), Lease)
    assert_type(stack.enter_context(etcd.on_change("a", print)), Subscription)
    stack.enter_context(etcd.barrier("a"))  # mistake


def errors(etcd: Client) -> None:
    try:
        etcd.compact(1)
    except CompactedError as error:
        assert_type(error.compact_revision, int)
    except EtcdError as error:
        assert_type(error.code, int)
        assert_type(error.message, str)
        error.details()  # mistake


def combined(etcd: Client) -> None:
    assert_type(etcd.create("a", "", ttl=5), bool)
    with etcd.queue("q").job(attempts=5, retry_seconds=1.5) as job, etcd.lock("l", value="me") as lock:
        assert_type(etcd.transact(lambda txn: len(txn.range("a")), when=[job.held, lock.held]), int)
        assert_type(lock.contenders()[0].text, str)
        etcd.transact(lambda txn: txn.put("a", "", ttl=5), when=[lock])  # mistake
