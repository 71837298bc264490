"""Calls that look right but are not get an error, and objects have a useful ``repr``."""

import math
import time
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from typing import Any

import pytest

import kvorum.client
from kvorum.client import (
    EVERYTHING,
    AsyncClient,
    Client,
    Delete,
    Get,
    Put,
    Transaction,
    Txn,
    exists,
    from_key,
    lease_of,
    missing,
    prefix,
    span,
    value,
    version,
)
from tests.support.process import Member


def assert_refused(text: str, call: Callable[[], object]) -> None:
    """Check that a call raises the error for a mistake."""
    with pytest.raises((TypeError, ValueError), match=text):
        call()


def warnings_of(endpoint: str, call: Callable[[Client], object], caplog: pytest.LogCaptureFixture) -> int:
    """Make a call twice with a new client, and count the warnings about a forgotten prefix."""
    caplog.clear()
    with Client(endpoint) as client:
        call(client)
        call(client)
    return caplog.text.count("names one key")


def calls_with(key: str) -> list[Callable[[Client], object]]:
    return [
        lambda client: client.range(key),
        lambda client: client.count(key),
        lambda client: list(client.scan(key)),
        lambda client: client.watch(key).close(),
        lambda client: client.on_change(key, id, current=True).cancel(),
        lambda client: client.txn([exists("no such key")], otherwise=[Txn(then=[Get(key)])]),
        lambda client: client.transact(lambda txn: txn.range(key)),
        lambda client: client.delete(key),
        lambda client: client.txn(then=[Delete(key)]),
        lambda client: client.transact(lambda txn: txn.delete(key)),
    ]


@pytest.mark.long
def test_a_forgotten_prefix_is_logged_once_if_the_store_shows_it(
    member: Member, client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    client.put("forgotten/a", "")
    for key, expected in (("forgotten/", 1), ("forgotten/*", 1), ("forgotten/a/", 0)):
        assert {warnings_of(member.endpoint, call, caplog) for call in calls_with(key)} == {expected}
    client.roles.add("forgetful")
    assert warnings_of(member.endpoint, lambda new: new.roles.grant("forgetful", "forgotten/"), caplog) == 1
    client.roles.remove("forgetful")
    for call in calls_with("forgotten/"):
        assert not warnings_of(member.endpoint, lambda new: (new.put("forgotten/", ""), call(new)), caplog)  # noqa: B023
    with pytest.raises(TypeError, match="Use `range`"):
        client.get(prefix("forgotten/"))  # type: ignore[arg-type]


@pytest.mark.parametrize("key", [b"named/", b"named/*", b"named/\xff"])
def test_any_key_can_be_used_by_its_name(client: Client, key: bytes) -> None:
    client.put(key, "")
    name = client.range(key)[0].name
    with client.watch(name) as events:
        client.put(name, "new")
        assert client.get(name) == client.range(name)[0] == client.transact(lambda txn: txn.get(name))
        assert client.txn([value(name) == "new"], [Put(name, "")])
        assert [client.delete(name).deleted for _ in range(2)] == [1, 0]
        assert next(events).key == key


def test_transact_deletes_a_range_around_its_later_puts(client: Client) -> None:
    for name in "abc":
        client.put(f"replaced/{name}", "old", ttl=600)
    others = ["replaced/other"]

    def replace(txn: Transaction) -> list[str]:
        assert_refused("delete all keys", lambda: txn.delete(prefix("")))
        txn.delete(EVERYTHING)
        txn.rollback()
        assert txn.get("replaced/b")
        txn.put("replaced/early", "")
        txn.delete(prefix("replaced/"))
        txn.put("replaced/b", "new")
        txn.put("replaced/", "new")
        assert txn.get("replaced/a") is txn.get("replaced/early") is None
        names = [kv.name for kv in txn.range(prefix("replaced/"))]
        if others:
            client.put(others.pop(), "")
        return names

    client.put("replaced0", "outside")
    assert client.transact(replace) == ["replaced/", "replaced/b"]
    assert [(kv.text, kv.lease) for kv in client.range(prefix("replaced/"))] == [("new", 0)] * 2
    client.transact(lambda txn: txn.delete(prefix("replaced/")))
    assert [kv.name for kv in client.range(prefix("replaced"))] == ["replaced0"]


def test_none_a_passed_deadline_and_a_cached_prefix_are_accepted(member: Member) -> None:
    with Client(member.endpoint, namespace=None, timeout=math.inf) as client:
        assert client.create("optional/a", "", lease=None)
        client.put("optional/a", "", lease=None)
        client.txn(then=[Put("optional/a", "1", lease=None)])
        with client.watch("optional/a", start_revision=None), client.cached(prefix("optional/")) as cached:
            assert cached.wait(None)
            assert cached.copy() == {"a": "1"}
        with client.lock("optional", value=None, wait_seconds=-0.01):
            assert not client.lock("optional").acquire(wait_seconds=-0.01)
        assert_refused("EVERYTHING", lambda: client.cached(prefix("")))
        assert_refused("not a prefix", lambda: client.cached(span("a", "z")))


def test_a_unix_time_is_no_duration(client: Client) -> None:
    soon = time.time() + 60
    assert_refused("Unix time", lambda: client.put("dated", "", ttl=soon))
    assert_refused("Unix time", lambda: client.with_timeout(int(soon)))
    for name in ("ttl", "wait_seconds", "hold_seconds"):
        assert_refused(f"{name}=.* Unix time", partial(client.lock, "dated", **{name: soon}))
    year = 365 * 86_400
    for forever in (timedelta(seconds=soon), soon // year * year, 2**31 - 1):
        with client.lock("dated", ttl=forever, wait_seconds=forever, hold_seconds=forever):
            pass


def test_an_empty_setting_does_not_affect_all_keys(client: Client) -> None:
    client.put("survivor", "")
    for keys in (prefix(""), from_key(""), span("", "z")):
        assert_refused("delete all keys", partial(client.delete, keys))
        assert_refused("delete all keys", partial(Delete, keys))
        assert_refused("give the role all keys", partial(client.roles.grant, "role", keys))
    assert_refused("from_key", lambda: span("a", ""))
    assert_refused("EVERYTHING", lambda: client.watch(""))
    assert client.get("survivor")
    assert Delete(EVERYTHING).keys == prefix("")


def test_a_key_that_will_not_expire_after_all_is_refused(client: Client) -> None:
    lease = client.lease(600)
    assert lease.id == 0
    assert_refused("not granted yet", lambda: client.put("permanent", "", lease=lease.id))
    assert_refused("not granted yet", lambda: client.put_json("permanent", "", lease=lease.id))
    assert_refused("not granted yet", lambda: Put("permanent", "", lease.id))
    with pytest.raises(RuntimeError, match="not granted yet"):
        lease.wait_lost()
    assert_refused("positive", lambda: client.lease(0))
    assert client.lease(timedelta(minutes=1)).ttl == 60
    client.put("permanent", "", ttl=600)

    def change(txn: Transaction) -> None:
        found = txn.get("permanent")
        assert found is not None
        assert_refused("never expires", lambda: txn.put("permanent", "1"))
        txn.put("permanent", "2", lease=0)
        txn.put("permanent", "3", lease=found.lease)

    client.transact(change)
    assert client.txn(when=[lease_of("permanent") != 0, value("permanent") == "3"])


def test_a_put_without_a_value_is_refused(client: Client) -> None:
    assert_refused("keep_value=True", lambda: Put("kept", None))
    with pytest.raises(ValueError, match="must be None"):
        Put("kept", "new", keep_value=True)
    client.put("kept", "old")
    client.txn(then=[Put("kept", None, keep_value=True)])
    assert [(kv.text, kv.version) for kv in client.range("kept")] == [("old", 2)]


def test_conditions_are_a_list_and_cannot_get_lost(client: Client) -> None:
    wrong: Any
    for wrong in (exists("a"), Put("a", ""), "", None, True):
        with pytest.raises(TypeError, match=r"when=\[\.\.\.\]"):
            client.txn(when=wrong)
    conditions: Any = (exists(key) for key in ["no such key"])
    assert not client.txn(when=conditions)
    with pytest.raises(ValueError, match="used up"):
        client.txn(when=conditions)
    with pytest.raises(TypeError, match="reads nothing"):
        bool(version("a"))


def test_a_result_that_is_compared_with_text_is_refused(client: Client) -> None:
    client.put("compared", "on")
    found: Any = client.get("compared")
    assert_refused("never equals", lambda: found == "on")
    assert_refused("never equals", lambda: found != b"on")
    assert_refused("never equals", lambda: "compared" in client.range("compared"))  # type: ignore[comparison-overlap]
    assert {found} == {client.get("compared")} == {tuple(found)}
    assert len({found, "on", b"on", None}) == 4
    assert found in [None, found]


def test_settings_that_cannot_work_are_named(client: Client) -> None:
    assert_refused("timeout=None", lambda: Client(timeout=0))
    assert_refused("without a user", lambda: Client(password="secret"))
    wrong: Any
    for wrong in ("5", math.nan):
        with pytest.raises((TypeError, ValueError), match="timeout"):
            Client(timeout=wrong)
        with pytest.raises((TypeError, ValueError), match="timeout"):
            client.with_timeout(wrong)
    assert_refused("close the original", lambda: client.with_timeout(1).__enter__())


def test_a_backup_to_a_file_name_and_an_empty_password_are_refused(client: Client) -> None:
    assert_refused("writelines", lambda: client.maintenance.snapshot("backup.db"))
    assert_refused("is empty", lambda: client.users.add("ann", ""))
    assert_refused("empty or None", lambda: client.users.change_password("ann", ""))


def test_no_repr_raises() -> None:
    for name in kvorum.client.__all__:
        kind = getattr(kvorum.client, name)
        if isinstance(kind, type) and not issubclass(kind, tuple):
            assert repr(kind.__new__(kind))
    for user in (None, b"ann:secret"):
        assert "secret" not in repr(Client(user=user))


def test_objects_say_what_they_are_without_secrets(client: Client) -> None:
    with Client("one:1,http://two:2", user="ann", password="secret", token="secret", timeout=3) as unused:
        assert repr(unused) == "<Client one:1,http://two:2, user='ann', timeout=3>"
        assert repr(unused.members) == "<Members of one:1,http://two:2>"
        assert repr(unused.lease(5)) == "<Lease not granted, ttl=5>"
    assert repr(unused).endswith(", closed>")
    assert repr(AsyncClient("one:1", user="root:secret")) == "<AsyncClient one:1, user='root', timeout=10.0>"
    with client.lease(600) as lease:
        assert repr(lease) == f"<Lease id={lease.id}, alive, ttl=600>"
    assert repr(lease) == f"<Lease id={lease.id}, lost, ttl=600>"
    assert repr([value("a") >= "b", lease_of("a") != 0]) == "[value(b'a') >= b'b', lease_of(b'a') != 0]"
    assert repr(missing(prefix("a"))) == "version(KeyRange(start=b'a', end=b'b')) == 0"
