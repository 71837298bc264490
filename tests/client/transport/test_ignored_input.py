"""Settings that the client cannot obey get an error."""

from pathlib import Path

import pytest

from kvorum import etcd3
from kvorum.client import AsyncClient, Client, Tls, from_environment
from kvorum.client.address import parse_endpoints
from tests.client.test_mistakes import assert_refused


def test_the_path_of_an_endpoint_is_refused_and_names_the_namespace() -> None:
    assert_refused("namespace=", lambda: Client("http://a:1/shop"))
    assert_refused("namespace=", lambda: AsyncClient(["b:1", "http://[::1]/shop/"]))
    assert_refused("namespace=", lambda: etcd3.Endpoint("http://a:1/shop", 2, secure=False))
    with pytest.raises(ValueError, match="namespace="):
        Client("a:1/shop")


def test_other_ignored_parts_of_an_endpoint_are_refused() -> None:
    assert_refused("query or fragment", lambda: Client("http://a:1/?timeout=1"))
    assert_refused("query or fragment", lambda: Client("http://a:1/#shop"))
    assert_refused("only a number", lambda: Client(("a", "2379")))


def test_usual_endpoints_are_accepted() -> None:
    found = parse_endpoints("http://a:1/, b:2/,[::1]:3,unix:///run/user@1/a?b,unix:c/d", strict=True)
    assert [*map(str, found)] == ["a:1", "b:2", "[::1]:3", "unix:///run/user@1/a?b", "unix://c/d"]


@pytest.mark.parametrize("endpoints", [None, 2379, b"a:1", ("a", 2379), Path("a.sock")])
def test_an_endpoint_of_another_type_is_refused(endpoints: object) -> None:
    with pytest.raises(TypeError, match="host:2379"):
        Client(endpoints)


def test_ignored_settings_for_tls_are_refused() -> None:
    assert_refused("without a cert", lambda: Client("a:1", tls=Tls(key="key.pem")))
    assert_refused("True or False", lambda: Client("a:1", tls=Tls(verify=None)))
    assert_refused("as ca=", lambda: Client("a:1", tls=Tls(verify="ca.pem")))
    assert_refused("ca is a file", lambda: Client("a:1", tls=Tls(ca=None)))
    assert_refused("not be encrypted", lambda: Client("http://a:1", tls=Tls("missing.pem")))


def test_the_environment_names_the_variable_that_is_wrong() -> None:
    assert_refused("without ETCDCTL_USER", lambda: from_environment({"ETCDCTL_PASSWORD": "p"}))
    assert_refused("is empty", lambda: from_environment({"ETCDCTL_ENDPOINTS": ""}))
    with pytest.raises(ValueError, match="ETCDCTL_INSECURE_TRANSPORT"):
        from_environment({"ETCDCTL_INSECURE_TRANSPORT": "no"})


@pytest.mark.parametrize("name", [10**15, True, [97], Path("a")])
def test_the_name_of_a_recipe_is_text(name: object) -> None:
    with Client("a:1") as client:
        for create in (client.lock, client.election, client.barrier, lambda name: client.semaphore(name, 1)):
            with pytest.raises(TypeError, match="str or bytes"):
                create(name)


def test_arguments_with_which_no_call_could_succeed_are_refused() -> None:
    with pytest.raises(TypeError, match="password is a str, not int"):
        Client(user="app", password=1234)
    with pytest.raises(TypeError, match="max_message_bytes"):
        Client(max_message_bytes=None)
    with pytest.raises(ValueError, match="max_message_bytes"):
        Client(max_message_bytes=-1)


def test_a_negative_revision_or_limit_is_refused(client: Client) -> None:
    assert_refused("revision=-1", lambda: client.get("a", revision=-1))
    assert_refused("revision=-1", lambda: client.count("a", revision=-1))
    assert_refused("revision=-1", lambda: client.range("a", revision=-1))
    assert_refused("limit=-1", lambda: client.range("a", limit=-1))
    assert_refused("revision=-1", lambda: list(client.scan("a", revision=-1)))
    assert_refused("revision=-1", lambda: client.watch("a", start_revision=-1))
    assert_refused("revision=-1", lambda: client.compact(-1))
