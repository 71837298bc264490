"""Leases, and the queues of locks and elections."""

import asyncio
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from kvorum.client import Client, Put, prefix
from kvorum.console import limits
from kvorum.console.polling import PacedReads
from tests.console.operating import grant, until
from tests.support import process
from tests.support.clients.console import Console, RefusedCallError
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def fill(client: Client, start: str, count: int, lease: int = 0) -> None:
    for at in range(0, count, 128):
        client.txn(then=[Put(f"{start}{n:05}", "", lease=lease) for n in range(at, min(at + 128, count))])


@contextmanager
def etcdctl(member: Member, *words: str) -> Iterator[None]:
    command = [process.distro_binary("etcdctl"), f"--endpoints={member.endpoint}", *words]
    with subprocess.Popen(command, env=process.clean_environment(), stdout=subprocess.DEVNULL) as running:
        try:
            yield
        finally:
            running.kill()


def test_leases_come_in_parts(console: Console, leasing: Client) -> None:
    ids = [2**63 - 1, *range(limits.LEASES, 0, -1), -(2**63)]
    for lease_id in ids:
        grant(leasing, lease_id)
    first, second = (console.call("leases", start=start) for start in (0, limits.LEASES))
    assert [int(lease["id"], 16) for lease in first["leases"] + second["leases"]] == ids
    assert second["part"] == {"start": limits.LEASES, "count": 2, "size": limits.LEASES, "total": len(ids)}
    assert console.call("leases", start=10**6)["part"] == first["part"]


def test_a_lease_shows_its_first_keys_and_counts_down(console: Console, leasing: Client) -> None:
    grant(leasing, -5, b"a" * 100_000)
    fill(leasing, "k", limits.ROWS + 10, lease=-5)
    with console.stream("leases", id="-5") as messages:
        first, later = next(messages), next(messages)
    (lease,) = first["leases"]
    assert (lease["count"], len(lease["keys"])) == (limits.ROWS + 11, limits.ROWS)
    assert lease["keys"][:2] == [
        {"head": "a" * limits.LISTED_BYTES, "size": 100_000},
        {"head": "k00000", "size": 6},
    ]
    assert set(later) == {"times"}
    assert later["times"][lease["id"]]["remaining"] < first["times"][lease["id"]]["remaining"]
    assert console.call("leases", id="5")["leases"] == []


def test_a_lease_is_revoked_only_with_the_keys_of_the_preview(console: Console, leasing: Client) -> None:
    grant(leasing, -7, "a", "b")
    digest = console.call("preview_revoke", id="-7")["digest"]
    leasing.txn(then=[Put("b", ""), Put("c", "", lease=-7)])
    with pytest.raises(RefusedCallError, match="409 outdated"):
        console.call("revoke_lease", id="-7", digest=digest)
    assert leasing.count(prefix("")) == 3
    console.call("revoke_lease", id="-7", digest=console.call("preview_revoke", id="-7")["digest"])
    assert [kv.key for kv in leasing.range(prefix(""))] == [b"b"]


def test_only_a_cheap_read_is_repeated_at_once() -> None:
    reads: list[int] = []

    async def read(seconds: int) -> tuple[int, float]:
        reads.append(seconds)
        return len(reads), seconds

    async def get_all() -> list[int]:
        paced = PacedReads(read)
        return [await paced.get(seconds) for seconds in (0, 3600, 7200, 0, 3600)]

    assert asyncio.run(get_all()) == [1, 2, 3, 4, 2]


def test_the_queues_of_etcdctl_and_the_recipes_are_found(
    console: Console, member: Member, leasing: Client
) -> None:
    grant(leasing, 0xAB, "service/web", "other/cd")
    lock, election = leasing.lock("jobs/a", ttl=600), leasing.election("chief", ttl=600)
    lock.acquire()
    election.campaign("python")
    with etcdctl(member, "lock", "--ttl=600", "jobs/a"), etcdctl(member, "elect", "chief", "go"):
        wait_until(lambda: leasing.count(prefix("")) == 6)
        with console.stream("locks") as messages:
            first = next(messages)
            chief, jobs = first["queues"]
            assert [place["value"]["head"] for place in chief["places"]] == ["python", "go"]
            assert (jobs["name"], jobs["places"][0]["since"]) == ("jobs/a", lock.token)
            assert [first["times"][place["lease"]]["ttl"] for place in jobs["places"]] == [600, 600]
            lock.release()
            until(messages, "queues", lambda queues: queues[1]["places"] == jobs["places"][1:])


def test_a_queue_is_in_the_order_of_creation(console: Console, leasing: Client) -> None:
    """Each key below the name blocks the lock, even one without a lease."""
    leasing.put("q/stray", "")
    for lease_id in range(-9, 0):
        grant(leasing, lease_id, f"q/{lease_id:x}")
    leasing.put("q/stray", "changed")
    (short,), (whole,) = (console.call("locks", queue=name)["queues"] for name in ("", "q"))
    assert [place["lease"] for place in whole["places"]] == [None, *(f"{n:016x}" for n in range(-9, 0))]
    assert (short["count"], short["places"]) == (10, whole["places"][: limits.FIRST_PLACES])


def test_locks_among_many_leases_are_found_in_the_keys(console: Console, leasing: Client) -> None:
    total = limits.EXAMINED_LEASES + 1
    for lease_id in range(1, total + 1):
        grant(leasing, lease_id, f"q{lease_id}/{lease_id:x}")
    leasing.txn(then=[Put("no lease/abc", ""), Put("1", "", lease=1)])
    with console.stream("locks", queue="") as messages:
        found = next(messages)
        while found["search"]["examined"] < total + 2:
            found |= next(messages)
    assert found["search"] == {"examined": total + 2, "total": total + 2, "unit": "key"}
    assert len(found["others"]) == total - limits.QUEUES
    fill(leasing, "k", limits.SCANNED_KEYS_PER_LEASE * total)  # now the leases are the shorter way
    with console.stream("locks", queue="") as messages:
        assert next(messages)["search"] == {"examined": total - 1, "total": total, "unit": "lease"}
        assert len(next(messages)["others"]) == total - limits.QUEUES


def test_a_name_with_very_many_keys_is_not_sorted(console: Console, client: Client) -> None:
    fill(client, "big/", limits.QUEUE_KEYS + 1)
    (queue,) = console.call("locks", queue="big")["queues"]
    assert (queue["hidden"], queue["count"], queue["places"]) == ("too_many", limits.QUEUE_KEYS + 1, [])
