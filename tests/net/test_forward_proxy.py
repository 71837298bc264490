"""The rules of Go for HTTPS_PROXY and NO_PROXY. No test here opens a connection."""

import pytest

from kvorum.net import forward_proxy
from kvorum.net.forward_proxy import Proxy, proxy_for


@pytest.fixture
def environment(monkeypatch):
    monkeypatch.setattr(forward_proxy, "_variables", {})

    def use(**variables):
        for name in ("HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"):
            monkeypatch.setenv(name, variables.get(name, ""))
        forward_proxy.use_environment()

    return use


@pytest.mark.parametrize(
    ("listed", "direct", "through"),
    [
        ("", ["localhost", "127.0.0.9", "::1", "::ffff:127.0.0.1"], ["a.test", "10.0.0.1"]),
        ("a.test,*", ["b.test", "10.0.0.1"], []),
        (" A.test ,,", ["a.test", "b.a.TEST"], ["ba.test", "test"]),
        (".a.test,*.b.test", ["x.a.test", "x.b.test"], ["a.test", "b.test"]),
        ("a.test:2379,b.test:1,:2379", ["a.test"], ["b.test"]),
        ("10.0.0.1,10.0.0.2:1,10.1.2.3/16,0.3", ["10.0.0.1", "10.1.9.9"], ["10.0.0.2", "10.0.0.3"]),
        ("fd00::1,[fd00::2]:2379,fd01::/16", ["fd00:0::1", "fd00::2", "fd01::7"], ["fd00::3", "10.0.0.1"]),
        ("bücher.test", ["xn--bcher-kva.test", "bücher.test"], ["bucher.test"]),
    ],
)
def test_which_hosts_are_reached_directly(environment, listed, direct, through):
    environment(HTTPS_PROXY="127.0.0.1:1", no_proxy=listed)
    assert [host for host in direct + through if not proxy_for(host, 2379)] == direct


def test_the_address_of_the_proxy(environment, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", "127.0.0.1:1")
    assert proxy_for("a.test", 1) is None  # members and the client library ignore the variable
    environment(HTTPS_PROXY="https://[::1]", https_proxy="127.0.0.1:2")
    assert proxy_for("a.test", 1) == Proxy("::1", 443, "")
    environment(https_proxy="ada:p%40ss@127.0.0.1:2")
    assert proxy_for("a.test", 1) == Proxy("127.0.0.1", 2, "Basic YWRhOnBAc3M=")
    for wrong in ("socks5://127.0.0.1:1", "http://ada:secret@127.0.0.1:port", "http://"):
        environment(HTTPS_PROXY=wrong)
        with pytest.raises(OSError, match=r"^HTTPS_PROXY must have the form \S+$"):
            proxy_for("a.test", 1)
