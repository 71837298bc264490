"""Leases over gRPC: limits, renewal, expiry, restarts, and the cost of many leases."""

import time
from pathlib import Path
from typing import Final

import pytest

from kvorum import errors
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.kv_pb2 import Event
from tests.conftest import StartMember
from tests.support import process
from tests.support.client import Client, op_put, refused_with
from tests.support.clients.etcdctl import Etcdctl
from tests.support.clients.streams import KeepAliveCall, WatchCall, metric
from tests.support.inside import running_inside
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

MINIMUM_TTL: Final = 2
"""With the default heartbeat and election timeout."""
CLOCK_ERROR: Final = 0.01
"""Seconds of tolerance, because the clock of a member counts whole milliseconds."""


def is_rest_of(ttl: int, remaining: int, began: float) -> bool:
    """Return whether a TTL that started after ``began`` can have this much left, rounded down."""
    return int(ttl - (time.monotonic() - began) - CLOCK_ERROR) <= remaining < ttl


# --- requests ---------------------------------------------------------------------------------------------


def test_grant(client: Client) -> None:
    revision = client.put(b"before", b"").header.revision
    granted = client.grant(100, lease_id=0x1234)
    assert (granted.ID, granted.TTL, granted.error) == (0x1234, 100, "")
    assert granted.header.revision == revision
    assert client.grant(1).TTL == MINIMUM_TTL
    assert client.grant(-5).TTL == MINIMUM_TTL
    chosen = client.grant(100)
    assert chosen.ID > 0
    with refused_with(errors.ERR_LEASE_EXIST()):
        client.grant(100, lease_id=chosen.ID)
    assert client.grant(9_000_000_000).TTL == 9_000_000_000
    with refused_with(errors.ERR_LEASE_TTL_TOO_LARGE()):
        client.grant(9_000_000_001)
    assert client.grant(60, lease_id=-7).ID == -7


def test_the_remaining_ttl_is_rounded_down(client: Client) -> None:
    for lease in range(1, 51):
        began = time.monotonic()
        client.grant(600, lease_id=lease)
        assert is_rest_of(600, client.time_to_live(lease).TTL, began)


def test_keys_are_deleted_with_their_lease(client: Client) -> None:
    began = time.monotonic()
    lease = client.grant(100).ID
    other = client.grant(100).ID
    for key in (b"keys/c", b"keys/a", b"keys/b"):
        client.put(key, b"", lease=lease)
    client.put(b"keys/a", b"", lease=other)
    client.txn(success=[op_put(b"keys/d", b"", lease=lease)])
    left = client.time_to_live(lease, keys=True)
    assert (left.ID, left.grantedTTL, list(left.keys)) == (lease, 100, [b"keys/b", b"keys/c", b"keys/d"])
    assert is_rest_of(100, left.TTL, began)
    assert not client.time_to_live(lease).keys
    with WatchCall(client) as watch:
        watch.create(b"keys/", b"keys0")
        revoked = client.revoke(lease)
        (response,) = [watch.take()]
        assert [(event.type, event.kv.key) for event in response.events] == [
            (Event.DELETE, b"keys/b"),
            (Event.DELETE, b"keys/c"),
            (Event.DELETE, b"keys/d"),
        ]
        assert response.header.revision == revoked.header.revision
    assert client.get(b"keys/a") == b""
    client.put(b"keys/a", b"kept")
    client.revoke(other)
    assert client.get(b"keys/a") == b"kept"


def test_unknown_leases(client: Client) -> None:
    with refused_with(errors.ERR_LEASE_NOT_FOUND()):
        client.revoke(404)
    with refused_with(errors.ERR_LEASE_NOT_FOUND()):
        client.put(b"a", b"", lease=404)
    with refused_with(errors.ERR_LEASE_NOT_FOUND()):
        client.txn(success=[op_put(b"a", b"", lease=404)])
    missing = client.time_to_live(404, keys=True)
    revision = client.range(b"a").header.revision
    assert missing == pb.LeaseTimeToLiveResponse(header=missing.header, ID=404, TTL=-1)
    assert missing.header.revision == revision
    with KeepAliveCall(client) as stream:
        (answer,) = stream.renew(404)
        assert answer == pb.LeaseKeepAliveResponse(header=answer.header, ID=404)
        assert answer.header.revision == revision


def test_leases_are_listed_by_expiry(start_member: StartMember) -> None:
    with Client(start_member(process.kvorum()).endpoint) as client:
        assert client.leases() == []
        for ttl, lease_id in ((300, 1), (100, -2), (200, 1 << 62)):
            client.grant(ttl, lease_id)
        assert client.leases() == [-2, 1 << 62, 1]


def test_no_space_for_a_lease(start_member: StartMember) -> None:
    with Client(start_member(process.kvorum(), flags=["--quota-backend-bytes=1"]).endpoint) as client:
        with refused_with(errors.ERR_NO_SPACE()):
            client.grant(100)
        assert client.leases() == []


# --- renewing and expiring --------------------------------------------------------------------------------


def test_a_lease_expires_but_not_before_its_ttl(client: Client) -> None:
    began = time.monotonic()
    lease = client.grant(MINIMUM_TTL).ID
    client.put(b"expires", b"", lease=lease)
    client.get(b"expires", serializable=True)
    wait_until(lambda: lease not in client.leases(), "the expiry")
    assert client.get(b"expires", serializable=True) is None
    assert time.monotonic() - began > MINIMUM_TTL - CLOCK_ERROR


def test_a_renewed_lease_survives_and_an_expired_one_deletes_its_keys(tmp_path: Path) -> None:
    with (
        running_inside(tmp_path / "m.etcd") as inside,
        Client(inside.endpoint) as client,
    ):
        kept, left = client.grant(1000).ID, client.grant(1000).ID
        client.put(b"expiry/kept", b"", lease=kept)
        revision = client.put(b"expiry/left", b"", lease=left).header.revision
        inside.skip(800)
        with KeepAliveCall(client) as stream:
            assert [answer.TTL for answer in stream.renew(kept)] == [1000]
        assert client.get(b"expiry/left") == b"", "too early"
        inside.skip(200)
        with KeepAliveCall(client) as stream, WatchCall(client) as watch:
            watch.create(b"expiry/", b"expiry0", prev_kv=True, start_revision=revision + 1)
            event = watch.events(1)[0]
            assert (event.type, event.kv.key, event.prev_kv.lease) == (Event.DELETE, b"expiry/left", left)
            assert [answer.TTL for answer in stream.renew(kept, left)] == [1000, 0]
        assert (client.get(b"expiry/kept"), client.get(b"expiry/left")) == (b"", None)


def test_many_keepalives_are_answered_in_order(client: Client) -> None:
    ids = [client.grant(1000 + n).ID for n in range(20)]
    with KeepAliveCall(client) as stream:
        answers = stream.renew(*(ids[n % 20] for n in range(3000)))
        assert [answer.TTL for answer in answers] == [1000 + n % 20 for n in range(3000)]
        assert [answer.ID for answer in answers] == [ids[n % 20] for n in range(3000)]
        stream.half_close()
        with pytest.raises(StopIteration):
            stream.take()
    for lease_id in ids:
        client.revoke(lease_id)


# --- over restarts ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("via", ["member"], indirect=True)
def test_a_restart_keeps_leases_and_their_keys(member: Member) -> None:
    with Client(member.endpoint) as client:
        lease = client.grant(1000).ID
        client.put(b"restart/a", b"", lease=lease)
        member.kill()
        member.start()
        assert lease in client.leases()
        left = client.time_to_live(lease, keys=True)
        assert (left.grantedTTL, list(left.keys)) == (1000, [b"restart/a"])
        client.revoke(lease)
        assert client.get(b"restart/a") is None


def test_a_restart_begins_with_the_full_ttl(tmp_path: Path) -> None:
    with running_inside(tmp_path / "m.etcd") as inside, Client(inside.endpoint) as client:
        began = time.monotonic()
        lease = client.grant(1000).ID
        inside.skip(400)
        assert is_rest_of(600, client.time_to_live(lease).TTL, began)
    with running_inside(tmp_path / "m.etcd") as inside, Client(inside.endpoint) as client:
        assert is_rest_of(1001, client.time_to_live(lease).TTL, began), "the TTL, and an election"


def test_a_restart_keeps_the_ttl_of_checkpoints(tmp_path: Path) -> None:
    """The leader writes a checkpoint every five minutes. A later renewal resets the TTL in the log, too.

    The second start is without the feature gate. It still uses the checkpoints in the log.
    """
    flags = ("--feature-gates=LeaseCheckpoint=true",)
    with running_inside(tmp_path / "m.etcd", flags) as inside, Client(inside.endpoint) as client:
        began = time.monotonic()
        forgotten, renewed = client.grant(1000).ID, client.grant(1000).ID
        client.put(b"a", b"", lease=forgotten)
        inside.skip(400)
        assert is_rest_of(600, client.time_to_live(forgotten).TTL, began)
        with KeepAliveCall(client) as stream:
            assert [answer.TTL for answer in stream.renew(renewed, renewed)] == [1000, 1000]
    with running_inside(tmp_path / "m.etcd") as inside, Client(inside.endpoint) as client:
        left = client.time_to_live(forgotten, keys=True)
        assert is_rest_of(601, left.TTL, began), "what was left, and an election"
        assert (left.grantedTTL, list(left.keys)) == (1000, [b"a"])
        assert is_rest_of(1001, client.time_to_live(renewed).TTL, began)
        inside.skip(700)
        wait_until(lambda: client.get(b"a") is None, "the expiry")
        assert client.leases() == [renewed]


# --- many -------------------------------------------------------------------------------------------------


def test_thousands_of_expiring_leases_do_not_block_puts(tmp_path: Path) -> None:
    """Leases are revoked at most a thousand per second, so puts continue meanwhile."""
    count = 2000
    with running_inside(tmp_path / "m.etcd") as inside, Client(inside.endpoint) as client:
        grant = client.channel.unary_unary(
            "/etcdserverpb.Lease/LeaseGrant",
            request_serializer=pb.LeaseGrantRequest.SerializeToString,
            response_deserializer=pb.LeaseGrantResponse.FromString,
        )
        for _ in range(count // 100):
            granted = [grant.future(pb.LeaseGrantRequest(TTL=1000), timeout=60) for _ in range(100)]
            assert all(call.result().TTL == 1000 for call in granted)
        began, left = time.monotonic(), count
        inside.skip(1000)
        while left:
            client.put(b"beside", b"")
            left = len(client.leases())
            assert count - left <= 1000 * (time.monotonic() - began) + 600, "after a first burst"
        assert metric(f"http://{inside.endpoint}", "etcd_debugging_server_lease_expired_total") == count


# --- etcdctl ----------------------------------------------------------------------------------------------


def test_etcdctl(endpoint: str) -> None:
    tool = Etcdctl(endpoint)
    granted = tool.run("lease", "grant", "500").stdout.split()
    lease = granted[1]
    assert granted == ["lease", lease, "granted", "with", "TTL(500s)"]
    tool.run("put", "ctl", "1", f"--lease={lease}")
    left = tool.run("lease", "timetolive", lease, "--keys").stdout
    assert left.startswith(f"lease {lease} granted with TTL(500s), remaining(")
    assert left.endswith("attached keys([ctl])\n")
    assert lease in tool.run("lease", "list").stdout.splitlines()
    assert (
        tool.run("lease", "keep-alive", "--once", lease).stdout == f"lease {lease} keepalived with TTL(500)\n"
    )
    assert tool.run("lease", "revoke", lease).stdout == f"lease {lease} revoked\n"
    assert tool.run("get", "ctl").stdout == ""
    assert tool.run("lease", "timetolive", lease).stdout == f"lease {lease} already expired\n"
    gone = tool.run("lease", "keep-alive", lease, check=False)
    assert gone.stdout == f"lease {lease} expired or revoked.\n"
    refused = tool.run("lease", "revoke", lease, check=False)
    assert refused.status != 0
    assert "etcdserver: requested lease not found" in refused.stderr
