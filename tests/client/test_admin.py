"""The client's calls for running a cluster, each with its effect on Kvorum and on etcd."""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from kvorum.client import Client, EtcdError, prefix
from tests.conftest import StartMember
from tests.support import process
from tests.support.cluster import LOOSE, forming
from tests.support.process import Program
from tests.support.waiting import wait_until

pytestmark = pytest.mark.parametrize("program", [process.kvorum, process.etcd], ids=["kvorum", "etcd"])


def test_a_learner_is_added_promoted_updated_and_removed(
    program: Callable[[], Program], tmp_path: Path
) -> None:
    with forming(tmp_path, [program()], LOOSE) as cluster, Client(cluster.members[0].endpoint) as client:
        joined = cluster.join(program(), learner=True)
        (learner,) = (member for member in client.members.list() if member.is_learner)

        def promote() -> bool | None:
            with suppress(EtcdError):  # the learner has not caught up yet
                client.members.promote(learner.id)
                return True
            return None

        wait_until(promote, "the promotion")
        urls = sorted([joined.peer_url, "http://127.0.0.1:1"])
        client.get("a")  # etcd may drop a change of members that follows another without a read or a write
        client.members.update(learner.id, urls)
        (voter,) = (member for member in client.members.list() if member.id == learner.id)
        assert (voter.is_learner, list(voter.peer_urls)) == (False, urls)
        client.get("a")
        client.members.remove(learner.id)
        assert [member.name for member in client.members.list()] == [cluster.members[0].name]
        joined.wait_exit()


def test_an_alarm_is_listed_and_disarmed(program: Callable[[], Program], start_member: StartMember) -> None:
    with Client(start_member(program(), flags=["--quota-backend-bytes=500000"]).endpoint) as client:
        with pytest.raises(EtcdError, match="database space exceeded"):
            client.put("large", bytes(600_000))
        raised = wait_until(lambda: client.maintenance.alarms() or None, "the alarm")
        assert client.maintenance.disarm() == raised
        assert client.maintenance.alarms() == []
        client.put("small", "")


def test_the_hash_of_an_older_revision(program: Callable[[], Program], start_member: StartMember) -> None:
    with Client(start_member(program()).endpoint) as client:
        revision = client.put("a", "1").revision
        then = client.maintenance.hash()
        client.put("a", "2")
        assert client.maintenance.hash(revision) == then != client.maintenance.hash()


def test_roles_are_granted_and_revoked(program: Callable[[], Program], start_member: StartMember) -> None:
    with Client(start_member(program(), flags=["--bcrypt-cost=4"]).endpoint) as client:
        client.users.add("ann", "secret")
        for role in ("reader", "writer"):
            client.roles.add(role)
            client.roles.grant(role, prefix("open/"))
            client.users.grant("ann", role)
        client.users.revoke("ann", "writer")
        client.roles.revoke("writer", prefix("open/"))
        assert list(client.users.roles("ann")) == ["reader"]
        assert [len(client.roles.permissions(role)) for role in client.roles.list()] == [1, 0]
        client.roles.remove("reader")
        client.users.remove("ann")
        assert (list(client.users.list()), list(client.roles.list())) == ([], ["writer"])
