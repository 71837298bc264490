"""A cluster of real processes, each of them etcd 3.5.1, etcd 3.4.23 or Kvorum, with the same flags.

Most questions go over the wire, so they work with any member: the leader is known from ``Status``, the
progress of each member from its applied index, and equality from ``HashKV``. Members that are dead or paused
(``Member.pause``) are not asked. A member that hangs costs ``POLL_SECONDS``, and does not fail the test.
"""

import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final, final

import grpc

from kvorum import errors
from kvorum.proto import rpc_pb2 as pb
from kvorum.storage.wal.errors import WalError
from kvorum.storage.wal.recovery import read_log, valid_snapshots
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member, Program
from tests.support.waiting import WAIT_SECONDS, WaitError, wait_until

POLL_SECONDS: Final = 1.0
LOOSE: Final = ("--strict-reconfig-check=false",)
"""Flags of a cluster whose membership changes soon: the health check requires connections of 5 s."""


@final
class Cluster:
    """The members, in the order in which they were added, and a client of each.

    Threads must not share a cluster, except for ``client`` of one member and ``fresh_client``.
    """

    def __init__(
        self,
        directory: Path,
        flags: Sequence[str] = (),
        env: Mapping[str, str] | None = None,
        *,
        credentials: grpc.ChannelCredentials | None = None,
        ctl_flags: Sequence[str] = (),
    ) -> None:
        """Create a cluster. With ``credentials`` all ports use TLS, with ``ctl_flags`` for etcdctl."""
        self._credentials: Final = credentials
        self._ctl_flags: Final = tuple(ctl_flags)
        self.directory: Final = directory
        self.flags: Final = tuple(flags)
        self.env: Final = dict(env or {})
        self.members: Final[list[Member]] = []
        self.gone: Final[list[Member]] = []
        self._clients: Final[dict[str, Client]] = {}
        self._looks: Final[dict[str, Client]] = {}
        self._lock: Final = threading.Lock()
        self._made = 0

    # --- members ------------------------------------------------------------------------------------------

    def make(self, program: Program, flags: Sequence[str] = ()) -> Member:
        """Return a member with a name and a directory of its own, not started and without a cluster."""
        self._made += 1
        name = f"m{self._made}"
        directory = self.directory / f"{name}-{program.name}.etcd"
        scheme = "http" if self._credentials is None else "https"
        return Member(
            program,
            directory,
            flags=(*self.flags, *flags),
            env=self.env,
            name=name,
            client_scheme=scheme,
            peer_scheme=scheme,
        )

    def form(self, programs: Iterable[Program], failpoints: Mapping[int, str] | None = None) -> None:
        """Start a new cluster. ``failpoints`` are by position. Raises MemberError."""
        assert not self.members, "formed before"
        self.members.extend(self.make(program) for program in programs)
        for member in self.members:
            member.initial_cluster = self._initial_cluster()
        for at, member in enumerate(self.members):
            member.start(wait=False, failpoints=(failpoints or {}).get(at, ""))
        for member in self.members:
            member.wait_ready()

    def announce(self, program: Program, flags: Sequence[str] = (), *, learner: bool = False) -> Member:
        """Add a member at the leader (``MemberAdd``), and return it without starting it."""
        member = self.make(program, flags)
        self.client(self.wait_leader()).member_add(member.peer_url, learner=learner)
        self.members.append(member)
        member.initial_cluster = self._initial_cluster()
        member.initial_cluster_state = "existing"
        return member

    def join(self, program: Program, flags: Sequence[str] = (), *, learner: bool = False) -> Member:
        """Add a member to the running cluster and wait until it serves clients."""
        return self.announce(program, flags, learner=learner).start()

    def promote(self, learner_id: int, *, through: Member | None = None) -> None:
        """Make a voter of a learner."""
        once_in_sync(lambda: self.client(through or self.wait_leader()).member_promote(learner_id))

    def remove(self, member: Member, *, through: Member | None = None) -> None:
        """Remove a member (``MemberRemove``), at the leader unless another member is given."""
        self.client(through or self.wait_leader()).member_remove(self.id_of(member))
        self.members.remove(member)
        self.gone.append(member)

    def restart_all(self) -> None:
        """Start all stopped members at once, and wait until they serve clients."""
        starting = [member for member in self.members if not member.running]
        for member in starting:
            member.start(wait=False)
        for member in starting:
            member.wait_ready()

    def heal(self) -> None:
        """Resume paused members and start stopped ones. Wait until all serve clients."""
        for member in self.members:
            if member.paused:
                member.resume()
        self.restart_all()

    def kill_all(self) -> None:
        """Send SIGKILL to all members before waiting for any of them."""
        killed = [member for member in self.members if member.running]
        for member in killed:
            member.send_kill()
        for member in killed:
            member.wait_exit()

    def forget(self, member: Member) -> None:
        """Close the clients of a member whose name will be used at another address."""
        for kept in (self._clients, self._looks):
            if member.name in kept:
                kept.pop(member.name).close()

    def close(self) -> None:
        """Kill all members that still run."""
        for client in (*self._clients.values(), *self._looks.values()):
            client.close()
        self.kill_all()
        for member in (*self.members, *self.gone):
            member.close()

    @property
    def live(self) -> list[Member]:
        """The members that run and are not paused."""
        return [member for member in self.members if member.running and not member.paused]

    def _initial_cluster(self) -> str:
        return ",".join(f"{member.name}={member.peer_url}" for member in self.members)

    # --- asking -------------------------------------------------------------------------------------------

    def client(self, member: Member) -> Client:
        """Return the client of one member. It is the same after restarts."""
        return self._client(self._clients, member, 20.0, wait_for_ready=True)

    def fresh_client(self, member: Member, timeout_seconds: float) -> Client:
        """Return a new client, which fails as soon as its connection does. The caller closes it."""
        return Client(member.endpoint, timeout_seconds, wait_for_ready=False, credentials=self._credentials)

    def _client(
        self, kept: dict[str, Client], member: Member, timeout_seconds: float, *, wait_for_ready: bool
    ) -> Client:
        with self._lock:
            if member.name not in kept:
                kept[member.name] = Client(
                    member.endpoint,
                    timeout_seconds,
                    wait_for_ready=wait_for_ready,
                    credentials=self._credentials,
                )
            return kept[member.name]

    def etcdctl(self, *members: Member) -> Etcdctl:
        """Return the official etcdctl for these members, or for all live ones."""
        return Etcdctl(",".join(member.url for member in members or self.live), *self._ctl_flags)

    def status(self, member: Member) -> pb.StatusResponse | None:
        """Return a member's status, or None if it does not answer soon."""
        look = self._client(self._looks, member, POLL_SECONDS, wait_for_ready=False)
        try:
            return look.status()
        except grpc.RpcError:
            return None

    def statuses(self) -> dict[str, pb.StatusResponse]:
        """Return the status of all live members that answer, by name."""
        found = {member.name: self.status(member) for member in self.live}
        return {name: status for name, status in found.items() if status is not None}

    def id_of(self, member: Member) -> int:
        """Return a member's ID from the list of members."""
        for asked in self.live:
            try:
                listed = self.client(asked).member_list(linearizable=False).members
            except grpc.RpcError:
                continue
            for found in listed:
                if member.peer_url in found.peerURLs:
                    return int(found.ID)
        raise AssertionError(f"nobody lists {member.name} at {member.peer_url}")

    def leader(self) -> Member | None:
        """Return the leader of the highest known term, or None."""
        statuses = self.statuses()
        term = max((status.raftTerm for status in statuses.values()), default=0)
        for member in self.members:
            status = statuses.get(member.name)
            if status is not None and status.raftTerm == term and status.leader == status.header.member_id:
                return member
        return None

    def followers(self) -> list[Member]:
        """Return the live members that do not lead. There must be a leader."""
        leader = self.wait_leader()
        return [member for member in self.live if member is not leader]

    # --- waiting ------------------------------------------------------------------------------------------

    def wait_leader(self, deadline_seconds: float = WAIT_SECONDS) -> Member:
        """Wait until all live members agree on a leader, and return it. Raises WaitError."""

        def agreed() -> Member | None:
            leader = self.leader()
            if leader is None:
                return None
            statuses = self.statuses()
            same = {(status.leader, status.raftTerm) for status in statuses.values()}
            return leader if len(same) == 1 and len(statuses) == len(self.live) else None

        return self._wait(agreed, "one leader of all that live", deadline_seconds)

    def wait_led_by(self, member: Member, deadline_seconds: float = WAIT_SECONDS) -> None:
        """Wait until this member leads. Raises WaitError."""
        self._wait(lambda: self.leader() is member or None, f"{member.name} leads", deadline_seconds)

    def lead(self, member: Member) -> None:
        """Make this member the leader (``MoveLeader``) and wait until it leads."""
        leader = self.wait_leader()
        if leader is not member:
            self.client(leader).move_leader(self.id_of(member))
            self.wait_led_by(member)

    def wait_level(self, deadline_seconds: float = WAIT_SECONDS) -> int:
        """Wait until all live members have applied the last entry, and return its index."""

        def level() -> int | None:
            statuses = self.statuses()
            indexes = {status.raftAppliedIndex for status in statuses.values()}
            indexes |= {status.raftIndex for status in statuses.values()}
            return indexes.pop() if len(indexes) == 1 and len(statuses) == len(self.live) else None

        return self._wait(level, "all applied the same index", deadline_seconds)

    def wait_logged(self) -> None:
        """Wait until all live members have the last entry in their log files, where a kill leaves it.

        ``wait_level`` does not show that, because Kvorum applies an entry once any majority has synced it.
        """
        index = self.wait_level()
        self._wait(
            lambda: all(_last_logged(member) >= index for member in self.live),
            f"all logs have entry {index}",
            WAIT_SECONDS,
        )

    def check_equal(self) -> int:
        """Wait until all members are level, and compare their data. Returns the revision."""
        self.wait_level()
        revision = max(status.header.revision for status in self.statuses().values())
        hashes = {member.name: self.client(member).hash_kv(revision) for member in self.live}
        found = {(answer.hash, answer.compact_revision) for answer in hashes.values()}
        assert len(found) == 1, {
            name: (answer.hash, answer.compact_revision) for name, answer in hashes.items()
        }
        return revision

    def _wait[T](self, look: Callable[[], T | None], what: str, deadline_seconds: float) -> T:
        try:
            return wait_until(look, what, deadline_seconds)
        except WaitError as error:
            seen = {
                name: (f"{status.leader:x}", status.raftTerm, status.raftIndex, status.raftAppliedIndex)
                for name, status in self.statuses().items()
            }
            raise WaitError(f"{error}; leader, term, index, applied: {seen}\n{self.tails()}") from None

    def tails(self, lines: int = 40) -> str:
        """Return the last lines of all logs."""
        return "\n".join(
            f"--- {member.name}, {member.program.name}\n{member.log_tail(lines)}"
            for member in (*self.members, *self.gone)
        )


def once_in_sync[T](promote: Callable[[], T]) -> T:
    """Return the result of a learner's promotion.

    The leader refuses that until the learner's acknowledgement has arrived, which may be after
    ``wait_level`` has returned. So the request is repeated after this refusal, and after no other.
    """

    def promoted() -> T | None:
        try:
            return promote()
        except Exception as error:  # of gRPC, or of etcdctl
            if errors.ERR_LEARNER_NOT_READY.message not in str(error):
                raise
            return None

    return wait_until(promoted, "the promotion")


def _last_logged(member: Member) -> int:
    named = [flag.removeprefix("--wal-dir=") for flag in member.flags if flag.startswith("--wal-dir=")]
    directory = named[-1] if named else str(member.data_dir / "member" / "wal")
    try:
        return read_log(directory, start=valid_snapshots(directory)[-1]).last_index
    except WalError:  # the member is writing
        return 0


@contextmanager
def forming(
    directory: Path,
    programs: Iterable[Program],
    flags: Sequence[str] = (),
    *,
    failpoints: Mapping[int, str] | None = None,
    env: Mapping[str, str] | None = None,
    credentials: grpc.ChannelCredentials | None = None,
    ctl_flags: Sequence[str] = (),
) -> Iterator[Cluster]:
    """Form a cluster that has a leader. All its members are ended after the block."""
    cluster = Cluster(directory, flags, env, credentials=credentials, ctl_flags=ctl_flags)
    try:
        cluster.form(programs, failpoints)
        cluster.wait_leader()
        yield cluster
    except BaseException:
        sys.stderr.write(cluster.tails() + "\n")
        raise
    finally:
        cluster.close()
