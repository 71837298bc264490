"""``revert`` makes a prefix as it was, on Kvorum and on etcd, and says which keys it leaves."""

import json
import os
import subprocess
import sys
from base64 import b64decode
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial

import pytest

from tests.support import process
from tests.support.client import Client, op_put
from tests.support.process import Member, clean_environment
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

REQUEST_BYTES = 100_000


@pytest.fixture(scope="module", params=["kvorum", "etcd"])
def member(request, tmp_path_factory):
    flags = ["--max-txn-ops=20", f"--max-request-bytes={REQUEST_BYTES}"]
    program = getattr(process, request.param)()
    with Member(program, tmp_path_factory.mktemp("revert") / "data", flags=flags) as running:
        yield running


@pytest.fixture
def client(member):
    with Client(member.endpoint) as connected:
        connected.delete(b"\0", b"\0")
        yield connected


@pytest.fixture
def ctl(kvorumctl, member):
    return partial(kvorumctl, "--endpoints", member.endpoint)


def state(client):
    return {pair.key: (pair.value, pair.lease) for pair in client.range(b"\0", b"\0").kvs}


def put_all(client, keys, value=b"old"):
    """Returns the flag for the revision afterwards."""
    for key in keys:
        revision = client.put(key, value).header.revision
    return f"--to-revision={revision}"


@contextmanager
def asking(member, *words, answer=b"y\n"):
    """Run revert up to its question. The answer follows the block, and the result is added to the list."""
    keyboard, terminal = os.openpty()
    command = [
        sys.executable,
        "-m",
        "kvorum.tools.ctl.main",
        "--endpoints",
        member.endpoint,
        "revert",
        *words,
    ]
    pipe, result, asked = subprocess.PIPE, [], b""
    with subprocess.Popen(
        command, stdin=terminal, stdout=pipe, stderr=pipe, env=clean_environment()
    ) as child:
        try:
            while not asked.endswith(b"[y/N] "):
                piece = os.read(child.stderr.fileno(), 4096)
                assert piece, asked
                asked += piece
            yield result
        finally:
            os.write(keyboard, answer)
            output, error = child.communicate(timeout=60)
            os.close(keyboard)
            os.close(terminal)
        result += [child.returncode, output.decode(), (asked + error).decode()]


def test_only_a_confirmed_revert_writes_and_only_below_the_prefix(ctl, client):
    then = put_all(client, [b"a/changed", b"a/deleted\x1b[2J\xff", b"a/same", b"b"])
    old = state(client)
    client.delete(b"a/deleted", b"a/e")
    put_all(client, [b"a/same"])
    put_all(client, [b"a/changed", b"b", *(b"a/new%02d" % number for number in range(12))], b"new")
    new = state(client)

    preview = ctl("revert", "a/", then)
    assert preview.stdout.decode().splitlines()[1:] == [
        "Restore 1 key, deleted since then:",
        r'  "a/deleted\x1b[2J\xff"',
        "Reset 1 key, changed since then:",
        '  "a/changed"',
        "Delete 12 keys, created since then:",
        *(f'  "a/new{number:02}"' for number in range(10)),
        "  and 2 more (-w json lists all)",
    ]
    assert (preview.status, preview.error) == (
        1,
        ["Error: this was only a preview; add --yes to revert 14 keys"],
    )
    dry = ctl("revert", "a/", then, "--dry-run", "--yes", "-w", "json")
    assert (dry.status, len(json.loads(dry.stdout)["changes"]), state(client)) == (0, 14, new)

    done = ctl("revert", "a/", then, "--yes")
    assert (done.status, state(client)) == (0, old | {b"b": (b"new", 0)})
    again = ctl("revert", "a/", then, "--yes")
    assert (again.status, again.stdout.splitlines()[-1]) == (0, b"Nothing to revert.")
    undo = done.stdout.decode().split()[-1].rstrip(".")
    assert (ctl("revert", "a/", "--to-revision", undo, "-y").status, state(client)) == (0, new)


def test_all_keys_return_within_the_limits_of_a_request(ctl, client):
    for first in range(0, 400, 20):
        client.txn(success=[op_put(b"%03d" % number, b"v") for number in range(first, first + 20)])
    put_all(client, [b"large%02d" % number for number in range(50)], bytes(REQUEST_BYTES - 1000))
    too_large = b"m" * 5000
    client.put(too_large, bytes(REQUEST_BYTES - 6000))
    then = put_all(client, [b"\0", b"\xff\xff"])
    old = state(client)
    client.delete(b"\0", b"\0")
    done = ctl("revert", "", "--from-key", then, "--yes", "-w", "json")
    assert (done.status, done.error) == (1, ["Error: 1 key could not be reverted"])
    shown = json.loads(done.stdout)
    assert [(b64decode(one["key"]), one["reason"]) for one in shown["skipped"]] == [(too_large, "too_large")]
    del old[too_large]
    assert (shown["reverted"], state(client)) == (len(old), old)


def test_changes_after_the_preview_stay(member, client):
    lease = client.grant(600).ID
    client.put(b"lock", b"", lease=lease)
    then = put_all(client, [b"changed", b"created", b"done", b"plain"])
    client.delete(b"created", b"\0")
    put_all(client, [b"changed", b"extra"], b"new")
    with asking(member, "", then) as result:
        put_all(client, [b"changed", b"created", b"extra"], b"later")
        put_all(client, [b"done"])
        client.revoke(lease)
        client.compact(client.status().header.revision)
    status, output, error = result
    later, old = (b"later", 0), (b"old", 0)
    assert state(client) == {
        b"changed": later,
        b"created": later,
        b"extra": later,
        b"done": old,
        b"plain": old,
    }
    assert 'Skipped 3 keys that changed after the preview:\n  "changed"\n  "created"\n  "extra"\n' in output
    assert (
        "Skipped 1 key whose lease expired or was revoked after the preview.\nReverted 2 of 6 keys." in output
    )
    assert (status, error.endswith("Error: 3 keys could not be reverted\n")) == (1, True)


def test_an_empty_answer_means_no(member, client):
    then = put_all(client, [b"a"])
    client.delete(b"a")
    with asking(member, "a", then, "-w", "json", answer=b"\n") as result:
        pass
    assert (result[0], json.loads(result[1])["reverted"], state(client)) == (1, 0, {})
    assert 'Restore 1 key, deleted since then:\n  "a"\n' in result[2]


def test_a_key_returns_with_its_lease_or_not_at_all(ctl, client):
    living, ended = client.grant(600).ID, client.grant(600).ID
    for key, lease in ((b"living", living), (b"lock", ended), (b"taken", ended)):
        then = f"--to-revision={client.put(key, b'old', lease=lease).header.revision}"
    client.delete(b"living")
    client.revoke(ended)
    client.put(b"taken", b"new", lease=living)
    done = ctl("revert", "", "--from-key", then, "--yes")
    expected = {b"living": (b"old", living), b"taken": (b"new", living)}
    assert (done.status, state(client)) == (0, expected)
    assert b"Skip 2 keys whose lease is gone" in done.stdout
    assert b'  "lock" (lease %016x)\n' % ended in done.stdout
    assert b"never expire" in ctl("revert", "", "--from-key", then, "--yes", "--restore-expired").stdout
    assert state(client) == expected | {b"lock": (b"old", 0)}


def test_a_revision_that_cannot_be_read_is_explained(ctl, client):
    then = put_all(client, [b"a"])
    now = client.delete(b"a").header.revision
    client.compact(now)
    for words, status, text in [
        (["a", then], 1, "has been compacted; if the cluster has an archive, add --archive-url"),
        (["a", "--to-revision=999999"], 1, f"is in the future: the cluster is at {now}"),
        (["a", "--to-revision=-1"], 128, "1 or more"),
        (["a"], 128, "either --to-revision or --to-time"),
        (["a", "--to-time=2026-01-01T00:00:00Z"], 1, "no member knows the revision at that time"),
        (["a", "--to-time=2999-01-01T00:00:00"], 128, "future"),
        ([then], 128, "one prefix"),
    ]:
        done = ctl("revert", *words, "--yes")
        assert (done.status, done.stdout, text in done.error[0]) == (status, b"", True), done


def test_a_user_needs_only_permission_for_the_prefix(ctl, client):
    then = put_all(client, [b"a/1", b"b/1"])
    client.delete(b"\0", b"\0")
    for line in (
        "user add root:secret", "user grant-role root root", "user add ann:secret", "role add a",
        "role grant-permission a readwrite a/ --prefix", "role grant-permission a read b/ --prefix",
        "user grant-role ann a", "auth enable",
    ):  # fmt: skip
        assert ctl(*line.split()).status == 0
    try:
        assert ctl("--user=ann:secret", "revert", "a/", then, "--yes").status == 0
        assert ctl("--user=ann:secret", "revert", "b/", then, "--yes").error == [
            "at least 0 of 1 key were reverted; run the command again for the rest",
            "Error: etcdserver: permission denied",
        ]
    finally:
        assert ctl("--user=root:secret", "auth", "disable").status == 0
    assert state(client) == {b"a/1": (b"old", 0)}


def test_the_archive_has_the_keys_past_a_compaction(kvorumctl, tmp_path):
    archive = f"--archive-url={(tmp_path / 'archive').as_uri()}"
    flags = [archive, "--archive-max-lag=1s"]
    with (
        Member(process.kvorum(), tmp_path / "data", flags=flags) as member,
        Client(member.endpoint) as client,
    ):
        revert = partial(kvorumctl, "--endpoints", member.endpoint, "revert", archive)

        def wait_archived(flag):
            wait_until(lambda: revert("", flag, "--dry-run").status == 0, flag, poll_seconds=0.2)

        then = put_all(client, [b"a/1", b"a/2", b"b"])
        old = state(client)
        wait_archived(then)
        now = datetime.now(UTC)  # a whole millisecond would include the changes until its end
        moment = f"--to-time={now.replace(microsecond=now.microsecond | 1).isoformat()}"
        wait_archived(put_all(client, [b"a/3"]))
        client.compact(client.delete(b"\0", b"\0").header.revision)

        assert revert("a/", then, "--yes").status == 0
        assert list(state(client)) == [b"a/1", b"a/2"]
        assert (revert("", "--from-key", moment, "--yes").status, state(client)) == (0, old)
        future = revert("", "--from-key", "--to-revision=999", "--yes")
        assert (future.status, "999" in future.error[0], state(client)) == (1, True, old)


def test_the_abbreviation_of_role_still_works(kvorumctl):
    assert b"grant-permission" in kvorumctl("r", "--help").stdout
