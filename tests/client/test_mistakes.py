"""Calls that look right but are not get an error, and objects have a useful ``repr``."""

import math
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
    exists,
    from_key,
    lease_of,
    missing,
    prefix,
    span,
    value,
    version,
)


def assert_refused(text: str, call: Callable[[], object]) -> None:
    """Check that a call raises the error for a mistake."""
    with pytest.raises((TypeError, ValueError), match=text):
        call()


def test_a_prefix_without_prefix_is_refused(client: Client) -> None:
    assert_refused("names one key", lambda: client.range("forgotten/"))
    assert_refused("names one key", lambda: client.count("forgotten/*"))
    assert_refused("names one key", lambda: list(client.scan("forgotten/")))
    assert_refused("names one key", lambda: list(client.pages("forgotten/")))
    assert_refused("names one key", lambda: client.delete("forgotten/"))
    assert_refused("names one key", lambda: Get("forgotten/"))
    assert_refused("names one key", lambda: Delete("forgotten/"))
    assert_refused("names one key", lambda: client.watch("forgotten/"))
    assert_refused("names one key", lambda: client.on_change("forgotten/", print, current=True))
    assert not client.range(b"forgotten/")
    with pytest.raises(TypeError, match="Use `range`"):
        client.get(prefix("forgotten/"))  # type: ignore[arg-type]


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
