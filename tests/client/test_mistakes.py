"""Calls that look right but are not get an error or a warning, and objects have a useful ``repr``."""

import math
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest

from kvorum.client import (
    EVERYTHING,
    AsyncClient,
    Client,
    Delete,
    Get,
    Put,
    Transaction,
    exists,
    lease_of,
    missing,
    prefix,
    value,
    version,
)
from tests.client.asynchronous import with_clients


def assert_warns(text: str, call: Callable[[], object]) -> None:
    """Check that a lambda warns once, and that the warning names its line."""
    with pytest.warns(RuntimeWarning, match=text) as warned:
        call()
    code = call.__code__
    assert [(one.filename, one.lineno) for one in warned] == [(code.co_filename, code.co_firstlineno)]


def test_a_prefix_without_prefix_warns(client: Client) -> None:
    assert_warns("names one key", lambda: client.range("forgotten/"))
    assert_warns("names one key", lambda: client.count("forgotten/*"))
    assert_warns("names one key", lambda: list(client.scan("forgotten/")))
    assert_warns("names one key", lambda: list(client.pages("forgotten/")))
    assert_warns("names one key", lambda: client.delete("forgotten/"))
    assert_warns("names one key", lambda: Get("forgotten/"))
    assert_warns("names one key", lambda: Delete("forgotten/"))
    assert not client.range(b"forgotten/")
    with pytest.raises(TypeError, match="Use `range`"):
        client.get(prefix("forgotten/"))  # type: ignore[arg-type]


@with_clients(1)
async def test_the_client_for_asyncio_warns_once_at_the_line_of_the_program(client: AsyncClient) -> None:
    with pytest.warns(RuntimeWarning, match="names one key") as warned:
        _ = await client.delete("forgotten/"), [kv async for kv in client.scan("forgotten/")]
    assert [one.filename for one in warned] == [__file__] * 2


def test_an_empty_prefix_warns_before_it_affects_all_keys(client: Client) -> None:
    """The tests turn warnings into errors."""
    client.put("survivor", "")
    with pytest.raises(RuntimeWarning, match="deletes all keys"):
        client.delete(prefix(""))
    with pytest.raises(RuntimeWarning, match="gives the role all keys"):
        client.roles.grant("role", prefix(""))
    assert client.get("survivor")
    assert_warns("deletes all keys", lambda: Delete(prefix("")))
    assert Delete(EVERYTHING).keys == prefix("")


def test_a_key_that_will_not_expire_after_all_warns(client: Client) -> None:
    lease = client.lease(600)
    assert lease.id == 0
    assert_warns("not granted yet", lambda: client.put("permanent", "", lease=lease.id))
    assert_warns("not granted yet", lambda: client.put_json("permanent", "", lease=lease.id))
    assert_warns("not granted yet", lambda: Put("permanent", "", lease.id))
    assert_warns("not granted yet", lambda: lease.wait_lost())
    assert_warns("minimum TTL", lambda: client.lease(0))
    assert client.lease(timedelta(minutes=1)).ttl == 60
    client.put("permanent", "", ttl=600)

    def change(txn: Transaction) -> None:
        found = txn.get("permanent")
        assert found is not None
        assert_warns("will not expire", lambda: txn.put("permanent", "1"))
        txn.put("permanent", "2", lease=0)
        txn.put("permanent", "3", lease=found.lease)

    client.transact(change)
    assert client.txn(when=[lease_of("permanent") != 0, value("permanent") == "3"])


def test_a_put_without_a_value_warns(client: Client) -> None:
    assert_warns("keep_value=True", lambda: Put("kept", None))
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


def test_a_result_that_is_compared_with_text_warns(client: Client) -> None:
    client.put("compared", "on")
    found: Any = client.get("compared")
    assert_warns("never equals", lambda: found == "on")
    assert_warns("never equals", lambda: found != b"on")
    assert_warns("never equals", lambda: "compared" in client.range("compared"))  # type: ignore[comparison-overlap]
    assert {found} == {client.get("compared")} == {tuple(found)}


def test_settings_that_cannot_work_are_named(client: Client) -> None:
    assert_warns("timeout=None", lambda: Client(timeout=0))
    assert_warns("without a user", lambda: Client(password="secret"))
    wrong: Any
    for wrong in ("5", math.nan):
        with pytest.raises((TypeError, ValueError), match="timeout"):
            Client(timeout=wrong)
        with pytest.raises((TypeError, ValueError), match="timeout"):
            client.with_timeout(wrong)
    assert_warns("closes the original", lambda: client.with_timeout(1).__enter__())


def test_a_backup_that_is_not_read_and_an_empty_password_warn(client: Client) -> None:
    assert_warns("no backup was made", lambda: client.maintenance.snapshot("backup.db") and None)
    with pytest.raises(RuntimeWarning, match="empty password"):
        client.users.add("ann", "")
    with pytest.raises(RuntimeWarning, match="empty or None"):
        client.users.change_password("ann", "")


def test_objects_say_what_they_are_without_secrets(client: Client) -> None:
    with Client("one:1,http://two:2", user="ann", password="secret", token="secret", timeout=3) as unused:
        assert repr(unused) == "<Client one:1,http://two:2, user='ann', timeout=3>"
        assert repr(unused.members) == "<Members of one:1,http://two:2>"
        assert repr(unused.lease(5)) == "<Lease not granted, ttl=5>"
        assert repr(unused.transaction()) == "<Transaction not running, revision=0>"
    assert repr(unused).endswith(", closed>")
    assert repr(AsyncClient("one:1", user="root:secret")) == "<AsyncClient one:1, user='root', timeout=10.0>"
    with client.lease(600) as lease:
        assert repr(lease) == f"<Lease id={lease.id}, alive, ttl=600>"
    assert repr(lease) == f"<Lease id={lease.id}, lost, ttl=600>"
    assert repr([value("a") >= "b", lease_of("a") != 0]) == "[value(b'a') >= b'b', lease_of(b'a') != 0]"
    assert repr(missing(prefix("a"))) == "version(KeyRange(start=b'a', end=b'b')) == 0"
