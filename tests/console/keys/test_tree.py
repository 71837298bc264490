"""The calls about keys: the tree, values, history and writes."""

import asyncio
import random
from collections import Counter
from collections.abc import Iterable
from typing import Any

import pytest

from kvorum.client import EVERYTHING, AsyncClient, Client, KeyRange, KeyValues, Put
from kvorum.client.errors import error_of
from kvorum.console.calls import Answer, CallArguments, console_error
from kvorum.console.limits import RESPONSE_BYTES
from kvorum.console.pages.keys.tree import list_branch
from kvorum.diagnosis import limits
from kvorum.errors import UNKNOWN
from tests.support.clients.console import Console, RefusedCallError
from tests.support.clients.streams import metric
from tests.support.process import Member

pytestmark = pytest.mark.long

Row = tuple[bytes, int | None]
_RANGE_CALLS = (
    'grpc_server_started_total{grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary"}'
)


def put_all(client: Client, keys: Iterable[bytes]) -> None:
    puts = [Put(key, "") for key in keys]
    for at in range(0, len(puts), 128):
        client.txn(then=puts[at : at + 128])


def listings(console: Console, prefix: bytes, separator: bytes) -> list[list[Row]]:
    """Return all parts of a branch."""
    found = []
    start: str | None = ""
    while start is not None:
        page = console.call("list", prefix=prefix, separator=separator, start=start)
        found.append([(row["key"].encode("latin-1"), row.get("count")) for row in page["rows"]])
        start = page["next"]
    return found


async def list_root(member: Member) -> Answer:
    """Return the first listing, made in this process."""
    call: Any = CallArguments({"prefix": "", "separator": "/"})
    async with AsyncClient(member.endpoint) as call.client:
        return await list_branch(call)


def model(keys: Iterable[bytes], prefix: bytes, separator: bytes) -> list[Row]:
    """Return the rows of a branch, in the simplest way."""
    rests = [key.removeprefix(prefix) for key in keys if key.startswith(prefix)]
    leaves: list[Row] = [(prefix + rest, None) for rest in rests if not separator or separator not in rest]
    branches = Counter(rest.partition(separator)[0] for rest in rests if separator and separator in rest)
    rows = leaves + [(prefix + name + separator, count) for name, count in branches.items()]
    return sorted(rows, key=lambda row: row[0])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_the_tree_equals_a_model(seed: int, console: Console, client: Client) -> None:
    chance = random.Random(seed)
    keys = {bytes(chance.choices(b"\0/0a\xff", k=chance.randint(1, 7))) for _ in range(3000)}
    put_all(client, keys)
    for prefix in (b"", b"/", b"a", b"a/", b"\0", b"\xff", b"\xff\xff", b"b"):
        for separator in (b"/", b"", b"\xff", b"\0", b"//", b"a/a"):
            rows = [row for part in listings(console, prefix, separator) for row in part]
            assert rows == model(keys, prefix, separator), (prefix, separator)


def test_no_row_is_lost_between_large_branches(console: Console, client: Client) -> None:
    large = (b"aa/", b"ab/", b"b/", b"\xffa/", b"\xffb/")
    keys = [b"%b%d" % (branch, number) for branch in large for number in range(limits.SMALL_BRANCH_KEYS)]
    keys += [b"b0", b"c/d", b"\xff\xff"]
    put_all(client, keys)
    assert [row for part in listings(console, b"", b"/") for row in part] == model(keys, b"", b"/")


def test_a_wide_branch_comes_in_parts(console: Console, client: Client) -> None:
    put_all(client, (b"wide/%04d" % number for number in range(2 * limits.ROWS + 1)))
    parts = listings(console, b"wide/", b"/")
    assert [len(part) for part in parts] == [limits.ROWS, limits.ROWS, 1]


@pytest.mark.slow
def test_very_long_keys_come_in_small_parts(kvorum: Member) -> None:
    """Together, they are larger than the largest answer that the console accepts."""
    keys = [b"%02d" % number + b"k" * 1_400_000 for number in range(50)]
    assert sum(map(len, keys)) > RESPONSE_BYTES
    with Client(kvorum.endpoint) as client, Console("--endpoints", kvorum.endpoint) as console:
        for key in keys:
            client.put(key, "")
        page = console.call("list", prefix="", separator="/")
    assert [row["key"].encode() for row in page["rows"]] == keys[:1]
    assert page["next"].encode() == keys[0] + b"\0"


def test_all_bytes_arrive_unchanged(console: Console, client: Client) -> None:
    key, value = bytes(range(256)), bytes(range(256)) * 5000
    console.call("put", key=key, value=value, mod_revision=0)
    assert [(kv.key, kv.value) for kv in client.range(EVERYTHING)] == [(key, value)]
    assert console.call("get", key=key)["kv"]["value"].encode("latin-1") == value


def test_a_write_never_replaces_a_value_that_was_not_shown(console: Console, client: Client) -> None:
    seen = client.put("colour", "green").revision
    newest = client.put("colour", "blue").revision
    with pytest.raises(RefusedCallError, match="409 conflict: the key has changed"):
        console.call("put", key="colour", value="red", mod_revision=seen)
    with pytest.raises(RefusedCallError, match="409 conflict: the key exists"):
        console.call("put", key="colour", value="red", mod_revision=0)
    with pytest.raises(RefusedCallError, match="409 conflict: the key has changed"):
        console.call("delete", key="colour", mod_revision=seen)
    assert console.call("get", key="colour")["kv"]["value"] == "blue"
    assert console.call("delete", key="colour", mod_revision=newest) == {"revision": newest + 1}
    with pytest.raises(RefusedCallError, match="409 conflict: the key has changed"):
        console.call("put", key="colour", value="red", mod_revision=newest)
    assert console.call("get", key="colour") == {"kv": None}


def test_the_outcome_of_a_write_is_the_first_change_after_its_revision(
    console: Console, client: Client
) -> None:
    def outcome(seen: int, value: str | None) -> str:
        return str(console.call("outcome", key="colour", mod_revision=seen, value=value)["outcome"])

    assert outcome(0, "green") == "open"
    seen = client.put("colour", "green").revision
    assert [outcome(0, "green"), outcome(0, "red"), outcome(seen, "red")] == ["written", "unknown", "open"]
    client.compact([client.put("other", "").revision for _ in range(9)][-1])
    red = client.put("colour", "red").revision
    assert [outcome(seen, one) for one in ("red", "blue", None)] == ["written", "conflict", "conflict"]
    blue = client.put("colour", "blue").revision
    assert [outcome(seen, one) for one in ("red", "blue")] == ["overwritten", "conflict"]
    assert outcome(0, "green") == outcome(0, "blue") == "unknown"
    with client.lease(60) as lease:
        leased = client.put("colour", "pink", lease=lease).revision
        assert outcome(blue, "pink") == "conflict"
    assert outcome(leased, None) == "written"
    client.compact(client.put("colour", "grey").revision)
    assert outcome(red, "blue") == "unknown"


def test_a_changed_key_keeps_its_lease(console: Console, client: Client) -> None:
    with client.lease(60) as lease:
        seen = client.put("service", "old", lease=lease).revision
        console.call("put", key="service", value="new", mod_revision=seen)
        kv = console.call("get", key="service")["kv"]
        assert (kv["value"], int(kv["lease"], 16)) == ("new", lease.id)


def test_a_members_refusal_is_passed_on(console: Console) -> None:
    with pytest.raises(RefusedCallError, match="502 refused: etcdserver: request is too large"):
        console.call("put", key="large", value="v" * 1_600_000, mod_revision=0)


def test_branches_of_a_middle_size_are_read_together(kvorum: Member) -> None:
    """A member of etcd counts all further keys for each read, so one read for each branch takes very long."""
    with Client(kvorum.endpoint) as client, Console("--endpoints", kvorum.endpoint) as console:
        put_all(client, (b"%02d/%d" % (branch, number) for branch in range(40) for number in range(250)))
        parts = listings(console, b"", b"/")
    assert [count for part in parts for _, count in part] == [250] * 40
    assert 0 < metric(kvorum.url, _RANGE_CALLS) < 40


def test_a_branch_that_is_deleted_during_a_listing_keeps_its_older_count(
    member: Member, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The page removes a row only after a change that is newer than its count."""
    put_all(client, (b"a/%d" % number for number in range(limits.ROWS + 1)))
    before, read = client.range("a").revision, AsyncClient.range

    async def read_and_delete(*arguments: Any, **options: Any) -> KeyValues:
        found = await read(*arguments, **options)
        client.delete(EVERYTHING)
        return found

    monkeypatch.setattr(AsyncClient, "range", read_and_delete)
    assert asyncio.run(list_root(member))["rows"] == [
        {"key": b"a/", "count": limits.ROWS, "revision": before}
    ]


def test_only_the_first_read_between_large_branches_counts_all_keys(
    member: Member, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = [b"a%02d/" % number for number in range(30)]
    put_all(client, (b"%b%d" % (name, number) for name in names for number in range(10)))
    open_ended, read = [], AsyncClient.range

    async def noted_read(self: AsyncClient, keys: KeyRange, **options: Any) -> KeyValues:
        found = await read(self, keys, **options)
        if found and keys.end == EVERYTHING.end:
            open_ended.append(keys)
        return found

    monkeypatch.setattr(AsyncClient, "range", noted_read)
    monkeypatch.setattr(limits, "SMALL_BRANCH_KEYS", 10)
    monkeypatch.setattr(limits, "PAGE_SECONDS", 600)
    assert [row["key"] for row in asyncio.run(list_root(member))["rows"]] == names
    assert len(open_ended) == 1


def test_a_write_with_an_unknown_error_may_have_happened() -> None:
    error = error_of(UNKNOWN, "an error of a proxy")
    kinds = [console_error(error, writes=writes).answer["error"] for writes in (True, False)]
    assert kinds == ["uncertain", "refused"]
