"""Export, and changes to many keys: previews, and the transactions that follow them."""

import json
from base64 import b64encode
from collections import Counter
from functools import partial
from typing import Any

import pytest

from kvorum.client import EVERYTHING, Client, Delete, Operation, Put, prefix
from kvorum.diagnosis.key_changes import WRITES
from tests.client.root import enable_root
from tests.conftest import StartMember
from tests.console.keys.test_tree import put_all
from tests.console.operating import grant
from tests.support.clients.console import Console, RefusedCallError
from tests.support.process import Member
from tests.tools.ctl.conftest import Run
from tests.tools.ctl.conftest import kvorumctl as kvorumctl

pytestmark = pytest.mark.long


class Preview:
    """The messages of a preview, added up as the page does it."""

    def __init__(self, console: Console, kind: str, login: str = "", **fields: Any) -> None:
        self.console, self.fields = console, console.call("request_limits", login=login) | {"login": login}
        with console.stream(f"plan_{kind}", **self.fields, **fields) as stream:
            messages = list(stream)
        if messages and "error" in messages[-1]:
            raise RefusedCallError(messages[-1]["message"])
        self.rows = [row for message in messages for row in message.get("rows", ())]
        self.groups = Counter(row["kind"] for row in self.rows)
        self.batches = [one for one in messages if "rows" in one and one["rows"][0]["kind"] in WRITES]
        self.skipped: dict[str, str] = {}

    def write_batch(self, batch: Any) -> Any:
        answer = self.console.call("write_batch", **self.fields, **batch)
        self.skipped |= {one["key"]: one["kind"] for one in answer["skipped"]}
        return answer

    def write(self) -> int:
        """Send all batches, and return the number of changed keys."""
        return sum(self.write_batch(batch)["written"] for batch in self.batches)


def imported(console: Console, content: dict[str, str] | bytes, **more: Any) -> Preview:
    piece = b64encode(content if isinstance(content, bytes) else json.dumps({"text": content}).encode())
    return Preview(console, "import", **{"encoding": "", "leased": ""} | more, piece=piece, is_last=True)


def branches(*prefixes: str) -> list[dict[str, object]]:
    return [{"key": key, "is_branch": True} for key in prefixes]


def rename(console: Console, source: str, target: str, **more: Any) -> Preview:
    return Preview(
        console, "copy", selected=branches(source), source=source, target=target, renames=True, **more
    )


def store(client: Client) -> dict[str, str]:
    return {kv.name: kv.text for kv in client.range(EVERYTHING)}


def export(console: Console, **fields: object) -> bytes:
    with console.request(
        "POST", "/console/api/export", json.dumps(fields).encode(), console.headers
    ) as answer:
        return answer.read()


def test_an_export_is_what_kvorumctl_prints(
    console: Console, client: Client, member: Member, kvorumctl: Run
) -> None:
    printed = partial(kvorumctl, "--endpoints", member.endpoint, "export", "--text")
    assert export(console, selected=branches("")) == printed().stdout
    with client.lease(600) as lease:
        put_all(client, (b"a/%d" % number for number in range(100)))
        client.put(b"\xff", "", lease=lease)
        then = client.put(bytes(range(256)), bytes(range(256))).revision
        expected = printed().stdout
    overlapping = [{"key": "\xff"}, *branches("a/1", "\0", "a/", "\xff", "a/"), {"key": "a/5"}]
    for selected in (overlapping, overlapping + branches("")):
        assert export(console, selected=selected, revision=then) == expected


def test_every_export_can_be_imported(console: Console, client: Client) -> None:
    assert not imported(console, export(console, selected=branches(""))).rows
    client.put("empty", "")
    assert imported(console, export(console, selected=branches(""))).groups == {"unchanged": 1}


def test_a_deletion_in_parts_is_restored_whole(console: Console, client: Client) -> None:
    put_all(client, (b"z/%02d" % number for number in range(20)))
    put_all(client, [b"y", *(b"m/%03d" % number for number in range(257))])
    preview = Preview(console, "delete", selected=[{"key": f"m/{number:03}"} for number in range(257)])
    first = client.put("m/200", "changed").revision
    for number, batch in enumerate(preview.batches):
        client.delete("y")
        last = preview.write_batch(batch)["spans"][-1]["last"]
        client.put("y", str(number))
    unrelated = client.delete(prefix("z/")).revision
    assert (len(preview.batches), preview.skipped) == (3, {"m/200": "changed"})
    restore = partial(Preview, console, "restore", prefix="", first=first, last=last)
    assert restore(first=unrelated, last=unrelated).groups == {"restore": 20}
    (row,) = restore(prefix="y").rows
    assert row["value"] == b64encode(b"1").decode()
    with pytest.raises(RefusedCallError, match="must ascend"):
        restore(last=unrelated + 1)
    client.put("m/000", "again")
    preview = restore(selected=branches("m/"))
    assert preview.groups == {"restore": 255, "exists": 1}
    client.compact(unrelated)
    assert (preview.write(), client.count(EVERYTHING)) == (255, 258)
    with pytest.raises(RefusedCallError, match="have been compacted"):
        restore(first=unrelated, last=unrelated)


def test_a_deletion_spares_new_and_changed_keys(console: Console, client: Client) -> None:
    put_all(client, (b"a/%03d" % number for number in range(300)))
    preview = Preview(console, "delete", selected=branches("a/"))
    client.txn(then=[Put("a/100", "changed"), Put("a/1000", "new"), Delete("a/200")])
    (batch,) = preview.batches
    answer = preview.write_batch(batch)
    assert (answer["written"], answer["found"], preview.skipped) == (298, 1, {"a/100": "changed"})
    assert store(client) == {"a/100": "changed", "a/1000": "new"}
    assert answer["is_split"]
    last = answer["spans"][-1]["last"]
    assert Preview(console, "restore", prefix="", first=batch["revision"], last=last).write() == 299


@pytest.mark.parametrize("change", [Put("a/1", "x"), Delete("a/1"), Put("b/1", "x"), Delete("b/1")], ids=repr)
def test_a_changed_key_is_not_renamed(change: Operation, console: Console, client: Client) -> None:
    put_all(client, [b"a/1", b"a/2", b"b/1"])
    preview = rename(console, "a/", "b/", overwrites=True)
    client.txn(then=[change])
    expected = store(client)
    expected["b/2"] = expected.pop("a/2")
    assert (preview.write(), preview.skipped, store(client)) == (1, {"b/1": "changed"}, expected)


def test_a_repeated_batch_finds_what_it_has_written(console: Console, client: Client) -> None:
    preview = imported(console, {"a": "1", "b": "2"})
    preview.write()
    revision = client.put("a", "later").revision
    assert preview.write_batch(preview.batches[0]) == {"written": 0, "found": 2, "spans": [], "skipped": []}
    assert client.range("a").revision == revision


def test_old_keys_return_with_their_leases_or_not_at_all(console: Console, leasing: Client) -> None:
    grant(leasing, 7, "living", value="old")
    grant(leasing, 8, "ended", value="old")
    preview = imported(console, {"living": "new", "new": ""}, overwrites=True)
    spans = preview.write_batch(preview.batches[0])["spans"]
    leasing.leases.revoke(8)
    leasing.put("other", "")
    then = preview.batches[0]["revision"]
    revert = partial(Preview, console, "revert", selected=branches(""), revision=then)
    assert revert().groups == {"reset": 1, "delete": 2, "lease_gone": 1}
    assert Preview(console, "undo", rows=preview.rows, revision=then, spans=spans).write() == 2
    assert (store(leasing), leasing.range("living")[0].lease) == ({"living": "old", "other": ""}, 7)
    assert revert(restores_expired=True).write() == 2
    assert [(kv.name, kv.lease) for kv in leasing.range(EVERYTHING)] == [("ended", 0), ("living", 7)]


def test_a_rename_keeps_leases_and_skipped_keys(console: Console, client: Client) -> None:
    with client.lease(600) as lease:
        client.txn(then=[Put("a/1", "1", lease), Put("a/2", "2"), Put("b/2", "old", lease)])
        preview = rename(console, "a/", "b/")
        assert preview.groups == {"restore": 1, "exists": 1}
        preview.write()
        assert store(client) == {"a/2": "2", "b/1": "1", "b/2": "old"}
        preview = rename(console, "a/", "b/", overwrites=True)
        assert preview.groups == {"reset": 1}
        preview.write()
    assert store(client) == {"b/2": "2"}


def test_a_branch_moves_into_itself_also_after_a_compaction(console: Console, client: Client) -> None:
    put_all(client, (b"a/%d" % number for number in range(200)))
    preview = rename(console, "a/", "a/5/")
    assert [len(batch["rows"]) for batch in preview.batches] == [64, 64, 64, 8]
    client.compact(client.put("a/5new", "").revision)
    assert preview.write() == 200
    assert set(store(client)) == {"a/5new", *(f"a/5/{number}" for number in range(200))}


@pytest.mark.parametrize(
    ("target", "reason"),
    [("a/b/", "a selected key would be overwritten"), ("a/", "the same"), ("", "would be empty")],
)
def test_a_rename_that_would_lose_a_key_is_refused(
    target: str, reason: str, console: Console, client: Client
) -> None:
    put_all(client, [b"a/", b"a/x", b"a/b/x"])
    with pytest.raises(RefusedCallError, match=reason):
        rename(console, "a/", target, overwrites=True)


def test_an_import_finds_its_keys_among_many(console: Console, client: Client) -> None:
    put_all(client, (b"%03d" % number for number in range(200)))
    before, values = store(client), {"199": "new", "000": "", "1000": "new"}
    preview = imported(console, values, overwrites=True)
    assert preview.groups == {"unchanged": 1, "restore": 1, "reset": 1}
    assert preview.write() == 2
    assert store(client) == before | values


def test_a_user_with_few_permissions_stays_within_lowered_limits(
    member: Member, start_member: StartMember
) -> None:
    small = start_member(
        member.program, flags=["--max-txn-ops=7", "--max-request-bytes=4000", "--bcrypt-cost=4"]
    )
    with Client(small.endpoint) as client:
        client.roles.add("writer")
        for branch in ("a/", "z/"):
            client.roles.grant("writer", prefix(branch), "readwrite")
        client.users.add("ada", "lovelace")
        client.users.grant("ada", "writer")
    enable_root(small.endpoint)
    with Console("--endpoints", small.endpoint) as console:
        login = console.log_in("ada", "lovelace")
        assert console.call("request_limits", login=login) == {"max_ops": 7, "max_bytes": 4000}
        values = {f"a/{number:02}": "v" * number**2 for number in range(50)}
        assert imported(console, values | {"z/": ""}, login=login).write() == 51
        assert rename(console, "a/", "z/", login=login).write() == 50
        large = imported(console, {"a/": "v" * 4000}, login=login)
        assert (large.rows[0]["is_large"], large.write(), large.skipped) == (True, 0, {"a/": "too_large"})
        with pytest.raises(RefusedCallError, match="permission denied"):
            rename(console, "z/", "secret/", login=login)
        assert Preview(console, "delete", login, selected=branches("z/")).write() == 51


def test_a_file_is_read_as_kvorumctl_reads_it(console: Console) -> None:
    file = '{"key": "name", "value": "blue"}'.encode("utf-16")
    with pytest.raises(RefusedCallError, match="does not say whether it is text or Base64"):
        imported(console, file)
    (row,) = imported(console, file, encoding="text").rows
    assert (row["key"], row["value"]) == ("name", b64encode(b"blue").decode())
