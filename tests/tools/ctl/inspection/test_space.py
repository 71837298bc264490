"""``ls`` and ``du``, on Kvorum and on etcd."""

import json
from base64 import b64decode
from functools import partial

import pytest

from kvorum.client import Client, NoSpaceError, Put, prefix, span
from tests.client.root import enable_root
from tests.support import process
from tests.support.process import Member

pytestmark = pytest.mark.long

KEYS = [
    *(f"/registry/pods/default/web-{number:04}" for number in range(5200)),
    "/registry/pods/kube-system/dns",
    "/registry/secrets/a",
    "/registry/secrets/b",
    "/registry/\x1b[31m\n",
    "compact_rev_key",
]
HOT = "/registry/leases/hot"


@pytest.fixture(scope="module", params=["kvorum", "etcd"])
def member(request, tmp_path_factory):
    """A member whose quota one key's history has filled. The user eve may read some keys."""
    flags = ["--bcrypt-cost=4", "--quota-backend-bytes=4000000", "--backend-batch-limit=1"]
    with Member(
        getattr(process, request.param)(), tmp_path_factory.mktemp("du") / "d", flags=flags
    ) as running:
        with Client(running.endpoint) as client:
            for at in range(0, len(KEYS), 128):
                client.txn(then=[Put(key, "") for key in KEYS[at : at + 128]])
            client.put("gone/key", bytes(50_000))
            client.delete("gone/key")
            client.users.add("eve", "secret")
            client.roles.add("some")
            client.users.grant("eve", "some")
            for keys in (span(KEYS[10], KEYS[5100]), prefix("/registry/pods/kube"), "/registry/secrets/b"):
                client.roles.grant("some", keys, "read")
            with pytest.raises(NoSpaceError):  # noqa: PT012
                for _ in range(1000):
                    client.put(HOT, bytes(40_000))
        enable_root(running.endpoint)
        running.is_kvorum = request.param == "kvorum"
        yield running


@pytest.fixture
def ctl(kvorumctl, member):
    return partial(kvorumctl, "--endpoints", member.endpoint, "--user", "root:secret")


def rows(done, status=0):
    assert done.status == status, done.error
    return [line.split() for line in done.stdout.decode().splitlines()]


def test_ls_lists_one_level(ctl):
    assert rows(ctl("ls")) == [["5205", "/"], ["-", "compact_rev_key"]]
    assert rows(ctl("ls", "/registry/")) == [
        ["-", r'"/registry/\x1b[31m\n"'],
        ["1", "/registry/leases/"],
        ["5201", "/registry/pods/"],
        ["2", "/registry/secrets/"],
    ]
    assert [key for _, key in rows(ctl("ls", "/registry/pods/default/"))] == KEYS[:5200]
    assert rows(ctl("ls", "/registry/", "--match", "*[dt]s")) == rows(ctl("ls", "/registry/"))[2:]
    assert rows(ctl("ls", "/registry/pods/default/", "--match", "web-000?")) == [
        ["-", key] for key in KEYS[:10]
    ]
    assert rows(ctl("ls", "comp", "--separator", "_")) == [["1", "compact_"]]
    assert json.loads(ctl("ls", "none", "-w", "json").stdout) == {"is_partial": False, "rows": []}
    assert "one level" in ctl("ls", "--match", "/registry/*").error[0]


def test_du_names_the_key_whose_history_fills_the_quota(ctl, member):
    assert b"NOSPACE" in ctl("alarm", "list").stdout
    space = json.loads(ctl("du", "-w", "json").stdout)
    assert space["total"]["keys"] == len(KEYS) + 1
    hot = space["most_versions"][0]
    assert b64decode(hot["key"]).decode() == HOT
    assert 40_000 < hot["current_bytes"] < 40_050
    text = ctl("du", "--limit", "3").stdout.decode()
    if member.is_kvorum:
        assert hot == space["largest_keys"][0]
        assert hot["history_bytes"] > 3_000_000
        assert [line.split()[-1] for line in text.splitlines()[2:4]] == ["/registry/", "/registry/leases/"]
        assert "gone/key (deleted)" in text
    else:
        assert hot["history_bytes"] is None
        assert "The history and deleted keys are missing" in text
    assert "--limit" in ctl("du", "--limit", "0").error[0]


def test_a_user_gets_only_the_keys_that_it_may_read(ctl):
    eve = partial(ctl, "--user", "eve:secret")
    listed = eve("ls", "/registry/")
    assert rows(listed, 1) == [["5091", "/registry/pods/"], ["1", "/registry/secrets/"]]
    assert "only the keys that your user may read" in listed.error[0]
    space = json.loads(eve("du", "-w", "json").stdout)
    assert (space["total"]["keys"], space["is_partial"], space["most_versions"]) == (5092, True, [])
    for command in ("ls", "du"):
        assert "permission denied" in eve(command, "/registry/leases/").error[-1]
