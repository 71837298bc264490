"""``import`` reads files as people save them, and writes nothing if the input has a mistake."""

import json
from functools import partial
from urllib.request import Request, urlopen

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
    with Member(
        process.kvorum(), tmp_path_factory.mktemp("import") / "data", flags=["--enable-v2"]
    ) as running:
        yield running


@pytest.fixture
def client(member):
    with Client(member.endpoint) as connected:
        connected.delete(b"\0", b"\0")
        yield connected


@pytest.fixture
def ctl(kvorumctl, member, client):
    return partial(kvorumctl, "--endpoints", member.endpoint)


def test_each_form_brings_the_same_keys(ctl, client, member):
    for key, value in VALUES.items():
        client.put(key, value)
    response = Etcdctl(member.endpoint).run("get", "", "--prefix", "-w", "json").stdout
    for text in [
        ctl("export").stdout.decode(),
        ctl("export", "--text").stdout.decode(),
        response,
        json.dumps(json.loads(response), indent=2),
    ]:
        client.delete(b"\0", b"\0")
        done = ctl("import", stdin=text.encode())
        if "crc32" not in text:  # the Base64 of a short binary value could be typed text
            assert (done.status, "add --base64" in done.error[0], client.get(b"a")) == (3, True, None)
            done = ctl("import", "--base64", stdin=text.encode())
        assert (done.stdout, done.error) == (b"imported keys: 3\n", [])
        assert {key: client.get(key) for key in VALUES} == VALUES


@pytest.mark.parametrize("last", [b'{"key":"a"', b'{"key":"a"}', b"\xff"])
def test_a_mistake_in_the_last_line_writes_nothing(last, ctl):
    done = ctl("import", "--text", stdin=MANY + b"\n" + last)
    assert (done.status, ctl("export").stdout) == (3, b'{"count":0}\n')
    assert done.error[0].startswith("Error: line 1502 ")
    assert done.error[0].endswith("no keys were written")


def test_a_later_failure_says_how_many_keys_were_written(ctl):
    done = ctl("import", "--text", stdin=MANY + b'{"key":"z","value":"%s"}' % (b"x" * 1_600_000))
    assert done.error == [
        "the first 1500 of 1501 keys were written",
        "Error: etcdserver: request is too large",
    ]
    assert (done.status, ctl("export").stdout.count(b"\n")) == (1, 1500)


@pytest.mark.parametrize("form", [(), ("--text",)])
def test_a_leased_key_needs_a_decision(form, ctl, client):
    client.put(b"a", b"1")
    client.put(b"lock", b"", lease=client.grant(600).ID)
    exported = ctl("export", *form).stdout
    client.delete(b"\0", b"\0")
    assert ("--leased=skip" in ctl("import", stdin=exported).error[0], client.get(b"a")) == (True, None)
    done = ctl("import", "--leased=skip", stdin=exported)
    assert (done.stdout, client.get(b"lock")) == (b"imported keys: 1\nskipped keys with a lease: 1\n", None)


def test_only_a_complete_export_replaces_a_file(ctl, tmp_path):
    file = tmp_path / "keys"
    assert ctl("export", f"--output={file}").status == 0
    assert ctl("export", f"--output={file}", "--rev=99999").status == 1
    assert list(tmp_path.iterdir()) == [file]
    assert ctl("import", stdin=file.read_bytes()).stdout == b"imported keys: 0\n"


def test_v2_keys_are_not_left_out_silently(ctl, member, kvorum):
    key = f"{member.url}/v2/keys/old"
    urlopen(Request(key, b"value=1", method="PUT")).close()
    try:
        for words in (["export"], ["make-mirror", kvorum.endpoint]):
            assert "--without-v2" in ctl(*words).error[0]
        assert ctl("export", "--without-v2").status == ctl("export", "app/").status == 0
    finally:
        urlopen(Request(key, method="DELETE")).close()
