"""``import`` reads files as people save them, and writes nothing if the input has a mistake."""

import json
from functools import partial

import pytest

from tests.support import process
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member

pytestmark = pytest.mark.long

VALUES = {b"a": 'gr\u00fcn "\u2028\r\n'.encode(), b"b": b"", b"c\xff": b"\xfe\0\1"}
MANY = b"".join(b'{"key":"k%04d","value":"v"}\n' % number for number in range(1500))


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    with Member(process.kvorum(), tmp_path_factory.mktemp("import") / "data") as running:
        yield running


@pytest.fixture
def client(member):
    with Client(member.endpoint) as connected:
        connected.delete(b"\0", b"\0")
        yield connected


@pytest.fixture
def ctl(kvorumctl, member, client):
    return partial(kvorumctl, "--endpoints", member.endpoint)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be"])
def test_each_form_brings_the_same_keys(encoding, ctl, client, member):
    for key, value in VALUES.items():
        client.put(key, value)
    response = Etcdctl(member.endpoint).run("get", "", "--prefix", "-w", "json").stdout
    for text, *flags in [
        (ctl("export").stdout.decode(),),
        (ctl("export", "--text").stdout.decode(), "--text"),
        (response,),
        (json.dumps(json.loads(response), indent=2),),
    ]:
        client.delete(b"\0", b"\0")
        done = ctl("import", *flags, stdin=text.replace("\n", "\r\n \r\n").encode(encoding))
        assert (done.stdout, done.error) == (b"imported keys: 3\n", [])
        assert {key: client.get(key) for key in VALUES} == VALUES


@pytest.mark.parametrize(
    "last",
    [b'{"key":"a"', b'{"key":"a"}', b'{"key":"","value":""}', b'{"key":"a","value":1}', b"\xff", b"7",
     b'{"key":"\\ud800","value":""}', b'{"kvs":[]}', pytest.param(b"[" * 100_000, id="deep")],
)  # fmt: skip
def test_a_mistake_in_the_last_line_writes_nothing(last, ctl):
    done = ctl("import", "--text", stdin=MANY + b"\n" + last)
    assert (done.status, ctl("export").stdout) == (3, b"")
    assert done.error[0].startswith("Error: line 1502 ")
    assert done.error[0].endswith("no keys were written")


def test_a_later_failure_says_how_many_keys_were_written(ctl):
    done = ctl("import", "--text", stdin=MANY + b'{"key":"z","value":"%s"}' % (b"x" * 1_600_000))
    assert done.error == [
        "the first 1500 of 1501 keys were written",
        "Error: etcdserver: request is too large",
    ]
    assert (done.status, ctl("export", "--text").stdout) == (1, MANY)


def test_input_that_looks_like_the_other_form_is_reported(ctl):
    assert "looks like text" in ctl("import", stdin=b'{"key":"name","value":"blue"}').error[0]
    assert "add --text" in ctl("import", stdin=b'{"key":"colour","value":"blue"}').error[0]
    assert not ctl("import", stdin=b'{"key":"YWJj","value":"YWIK"}').error
    assert "in Base64" in ctl("import", "--text", stdin=ctl("export").stdout).error[0]


def test_the_last_value_of_a_key_counts(ctl, client):
    done = ctl("import", "--text", stdin=b'[{"key":"a","value":"1"},{"key":"a","value":"2"}]')
    assert ("is repeated" in done.error[0], client.get(b"a")) == (True, b"2")


def test_incomplete_responses_are_reported(ctl, client):
    client.put(b"a", b"1")
    client.put(b"b", b"2")
    get = partial(ctl, "get", "", "--prefix", "-w", "json")
    assert (ctl("import", stdin=get("--keys-only").stdout).status, client.get(b"a")) == (3, b"1")
    assert "only a part" in ctl("import", stdin=get("--limit=1").stdout).error[0]
