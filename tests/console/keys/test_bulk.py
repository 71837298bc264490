"""Export, and changes to many keys: previews, and the transactions that follow them."""

import json
from base64 import b64encode
from collections import Counter
from typing import Any

import pytest

from kvorum.client import EVERYTHING, Client, Delete, Operation, Put, prefix
from kvorum.console import limits
from tests.client.root import enable_root
from tests.conftest import StartMember
from tests.console.keys.test_tree import put_all
from tests.support.clients.console import Console, RefusedCallError
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member

pytestmark = pytest.mark.long


class Preview:
    """The messages of a preview, added up as the page does it."""

    def __init__(self, console: Console, kind: str, login: str = "", **fields: Any) -> None:
        self.console, self.kind, self.fields = console, kind, fields | {"login": login}
        self.groups: Counter[str] = Counter()
        self.batches: list[Any] = []
        with console.stream(
            f"plan_{kind}", **self.fields, **console.call("request_limits", login=login)
        ) as messages:
            for message in messages:
                if "error" in message:
                    raise RefusedCallError(message["message"])
                self.batches += message["batches"]
                self.groups.update({name: group["keys"] for name, group in message["groups"].items()})

    def write(self) -> int:
        """Send all batches, and return the number of changed keys."""
        given = {item["key"]: item for item in self.fields.get("items", ())}
        batches = ([item | given.get(item["key"], {}) for item in batch["items"]] for batch in self.batches)
        return sum(
            self.console.call(f"{self.kind}_batch", **self.fields | {"items": items})["keys"]
            for items in batches
        )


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


def printed(member: Member) -> bytes:
    return Etcdctl(member.endpoint).run("get", "", "--prefix", "-w", "json").stdout.encode()


def test_an_export_is_what_etcdctl_prints(console: Console, client: Client, member: Member) -> None:
    assert export(console, selected=branches("")) == printed(member)
    with client.lease(600) as lease:
        put_all(client, (b"a/%d" % number for number in range(100)))
        client.put(b"\xff", "", lease=lease)
        then = client.put(bytes(range(256)), bytes(range(256))).revision
        expected = printed(member)
    overlapping = [{"key": "\xff"}, *branches("a/1", "\0", "a/", "\xff", "a/"), {"key": "a/5"}]
    for selected in (overlapping, overlapping + branches("")):
        assert export(console, selected=selected, revision=then) == expected


def test_a_large_deletion_stops_at_a_changed_key(console: Console, client: Client) -> None:
    count = limits.BATCH_KEYS + 1
    put_all(client, [b"a", b"a0", *(b"a/%05d" % number for number in range(count))])
    preview = Preview(console, "delete", selected=branches("a/"))
    assert preview.groups == {"deleted": count}
    _, second = preview.batches
    client.put(second["last"], "changed")
    with pytest.raises(RefusedCallError, match="409 conflict"):
        preview.write()
    left = client.range(prefix("a/"), limit=1)
    assert (left[0].name, left.total) == (second["first"], second["keys"])
    preview = Preview(console, "delete", selected=branches("a/"))
    client.delete(second["first"])
    assert preview.write() == second["keys"] - 1
    assert list(store(client)) == ["a", "a0"]


def test_a_deletion_spares_a_new_key(console: Console, client: Client) -> None:
    put_all(client, [b"a/1", b"a/3"])
    preview = Preview(console, "delete", selected=branches("a/"))
    client.put("a/2", "")
    with pytest.raises(RefusedCallError, match="409 conflict"):
        preview.write()
    assert len(store(client)) == 3


@pytest.mark.parametrize(
    "change", [Put("a/1", "x"), Delete("a/1"), Put("b/1", "x"), Put("b/2", "x"), Delete("b/2")], ids=repr
)
def test_nothing_is_written_after_a_change(change: Operation, console: Console, client: Client) -> None:
    put_all(client, [b"a/1", b"a/2", b"b/2"])
    items = [{"key": key, "value": "new"} for key in ("a/1", "b/1", "b/2")]
    previews = [
        rename(console, "a/", "b/", overwrites=True),
        Preview(console, "import", items=items, overwrites=True),
    ]
    revision = client.txn(then=[change]).revision
    for preview in previews:
        with pytest.raises(RefusedCallError, match="409 conflict"):
            preview.write()
    assert client.range("a").revision == revision


def test_a_rename_keeps_leases_and_skipped_keys(console: Console, client: Client) -> None:
    with client.lease(600) as lease:
        client.txn(then=[Put("a/1", "1", lease), Put("a/2", "2"), Put("b/2", "old", lease)])
        preview = rename(console, "a/", "b/")
        assert preview.groups == {"created": 1, "keeps_lease": 1, "skipped": 1}
        preview.write()
        assert store(client) == {"a/2": "2", "b/1": "1", "b/2": "old"}
        preview = rename(console, "a/", "b/", overwrites=True)
        assert preview.groups == {"overwritten": 1, "loses_lease": 1}
        preview.write()
    assert store(client) == {"b/2": "2"}


def test_a_branch_moves_into_itself_also_after_a_compaction(console: Console, client: Client) -> None:
    put_all(client, (b"a/%d" % number for number in range(200)))
    preview = rename(console, "a/", "a/5/")
    assert [batch["keys"] for batch in preview.batches] == [64, 64, 64, 8]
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
    preview = Preview(
        console, "import", items=[{"key": key, "value": values[key]} for key in values], overwrites=True
    )
    assert preview.groups == {"unchanged": 1, "created": 1, "overwritten": 1}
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
        items = [{"key": f"a/{number:02}", "value": "v" * number**2} for number in range(50)]
        assert Preview(console, "import", login, items=[*items, {"key": "z/", "value": ""}]).write() == 51
        assert rename(console, "a/", "z/", login=login).write() == 50
        assert Preview(console, "import", login, items=[{"key": "a/", "value": "v" * 4000}]).groups[
            "too_large"
        ]
        with pytest.raises(RefusedCallError, match="permission denied"):
            rename(console, "z/", "secret/", login=login)
        assert Preview(console, "delete", login, selected=branches("z/")).write() == 51


def test_a_file_is_read_as_kvorumctl_reads_it(console: Console) -> None:
    def read(encoding: str) -> Any:
        file = b64encode('{"key": "name", "value": "blue"}'.encode("utf-16")).decode()
        with console.stream("read_import", file=file, encoding=encoding, leased="") as messages:
            return next(iter(messages))

    assert "does not say whether it is text or Base64" in read("")["message"]
    assert read("text")["items"] == [{"key": "name", "value": "blue"}]
