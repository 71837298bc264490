"""Settings that the client cannot obey get a warning, or an error if they have never worked."""

from pathlib import Path

import pytest

from kvorum import etcd3
from kvorum.client import AsyncClient, Client, Tls, from_environment
from kvorum.client.address import parse_endpoints
from tests.client.test_mistakes import assert_warns


def test_the_path_of_an_endpoint_warns_and_names_the_namespace() -> None:
    assert_warns("'/shop'.*namespace=", lambda: Client("http://a:1/shop"))
    assert_warns("'/shop/'.*namespace=", lambda: AsyncClient(["b:1", "http://[::1]/shop/"]))
    assert_warns("'/shop'.*namespace=", lambda: etcd3.Endpoint("http://a:1/shop", 2, secure=False))
    with pytest.raises(ValueError, match="namespace="):
        Client("a:1/shop")


def test_the_port_of_etcd3_applies_to_a_url_with_a_path() -> None:
    with pytest.warns(RuntimeWarning, match="namespace="):
        assert etcd3.Endpoint("http://a/shop", 7, secure=False).netloc == "a:7"


def test_other_ignored_parts_of_an_endpoint_warn() -> None:
    assert_warns("query or fragment", lambda: Client("http://a:1/?timeout=1"))
    assert_warns("query or fragment", lambda: Client("http://a:1/#shop"))
    assert_warns("only a number", lambda: Client(("a", "2379")))


@pytest.mark.filterwarnings("error")
def test_usual_endpoints_do_not_warn() -> None:
    found = parse_endpoints("http://a:1/, b:2/,[::1]:3,unix:///run/user@1/a?b,unix:c/d")
    assert [*map(str, found)] == ["a:1", "b:2", "[::1]:3", "unix:///run/user@1/a?b", "unix://c/d"]


@pytest.mark.parametrize("endpoints", [None, 2379, b"a:1", ("a", 2379), Path("a.sock")])
def test_an_endpoint_of_another_type_is_refused(endpoints: object) -> None:
    with pytest.raises(TypeError, match="host:2379"):
        Client(endpoints)


def test_ignored_settings_for_tls_warn() -> None:
    assert_warns("ignored without a cert", lambda: Client("a:1", tls=Tls(key="key.pem")))
    assert_warns("are not checked", lambda: Client("a:1", tls=Tls(verify=None)))
    assert_warns("as ca=", lambda: Client("a:1", tls=Tls(verify="ca.pem")))
    with pytest.warns(RuntimeWarning, match="not encrypted"), pytest.raises(OSError, match="missing"):
        Client("http://a:1", tls=Tls("missing.pem"))


def test_the_environment_names_the_variable_that_is_wrong() -> None:
    assert_warns("without ETCDCTL_USER", lambda: from_environment({"ETCDCTL_PASSWORD": "p"}))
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


def test_a_negative_revision_or_limit_warns(client: Client) -> None:
    assert_warns("negative revision", lambda: client.get("a", revision=-1))
    assert_warns("negative revision", lambda: client.count("a", revision=-1))
    assert_warns("negative revision", lambda: client.range("a", revision=-1))
    assert_warns("negative limit", lambda: client.range("a", limit=-1))
