"""``lock`` and ``elect``: hold a lock or a leadership with a lease that is renewed.

The members' Lock and Election services do the waiting, so this command waits in the same queue as etcd's
clients. The lease is revoked when the command ends; etcdctl lets it expire. Source of behaviour: etcdctl
``command/lock_command.go``, ``elect_command.go``, etcd ``client/v3/concurrency``.
"""

import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from types import FrameType
from typing import Final, TypeVar, final

from kvorum.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.cli.flag_types import BOOL, INT64, Option, option
from kvorum.ctl.errors import CallError
from kvorum.ctl.keys import Params, Words
from kvorum.ctl.leases import renewals
from kvorum.ctl.session import Session
from kvorum.errors import DEADLINE_EXCEEDED, UNAVAILABLE
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto import v3election_pb2 as election
from kvorum.proto import v3lock_pb2 as lock

R = TypeVar("R")

_MEMBER_FAILED: Final = (UNAVAILABLE, DEADLINE_EXCEEDED)
"""The second status means that no endpoint connects."""
_SESSION_TTL: Final = 60
_LOOK_SECONDS: Final = 0.2
"""How often the command checks whether its session has expired, and the pause before it tries again."""


def lock_options() -> list[Option]:
    """Return the flags of ``lock``."""
    return [option("--ttl", INT64, 10, "seconds until the lock of a command that hangs expires")]


def elect_options() -> list[Option]:
    """Return the flags of ``elect``."""
    return [option(("-l", "--listen"), BOOL, False, "print the leaders and do not campaign")]


class Interrupted(Exception):  # noqa: N818 - nothing is wrong
    """SIGINT or SIGTERM requested the end of the command."""


@contextmanager
def interruptible() -> Iterator[None]:
    """Make SIGINT and SIGTERM raise Interrupted in the main thread, each time that they arrive."""
    if threading.current_thread() is not threading.main_thread():
        yield  # only the main thread gets signals; tests also use other threads
        return

    def raise_it(number: int, frame: FrameType | None) -> None:
        raise Interrupted

    before = {number: signal.signal(number, raise_it) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


@final
class LeaseSession:
    """A lease that a thread renews. As a context manager, it revokes the lease at the end.

    A broken stream of renewals is reopened, if necessary at another endpoint, while the lease may still
    exist. ``expired`` is set when the lease has expired, or may have.
    """

    def __init__(self, session: Session, ttl: int) -> None:
        self._session: Final = session
        self._closed: Final = threading.Event()
        self._stream_ended = threading.Event()
        self.expired: Final = threading.Event()
        asked_at = time.monotonic()
        granted = session.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=ttl), pb.LeaseGrantResponse)
        self.id: Final = granted.ID
        self._lives_until = asked_at + granted.TTL
        self._thread: Final = threading.Thread(target=self._renew, daemon=True)

    def __enter__(self) -> "LeaseSession":
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._closed.set()
        self._stream_ended.set()
        if self.expired.is_set():
            return
        try:
            request = pb.LeaseRevokeRequest(ID=self.id)
            self._session.call("Lease/LeaseRevoke", request, pb.LeaseRevokeResponse)
        except CallError:
            pass  # the lease expires

    def _renew(self) -> None:
        is_there = True
        while is_there and not self._closed.is_set() and time.monotonic() < self._lives_until:
            self._stream_ended = threading.Event()
            try:
                for response in renewals(self._session, self.id, self._stream_ended):
                    is_there = response.TTL > 0
                    if not is_there:
                        break
                    self._lives_until = time.monotonic() + response.TTL
            except CtlError:
                self._closed.wait(_LOOK_SECONDS)
        if not self._closed.is_set():
            self.expired.set()

    def wait_expired(self) -> None:
        """Wait until the lease expires. A signal interrupts the wait.

        If the member is silent, the thread waits for its response, and cannot notice that the lease expires.
        """
        while time.monotonic() < self._lives_until and not self.expired.wait(_LOOK_SECONDS):
            pass
        self.expired.set()


@contextmanager
def _own_turn(session: Session, ttl: int, wait: Callable[[int], R]) -> Iterator[tuple[LeaseSession, R]]:
    """Call ``wait`` with the ID of a new lease. Yield the lease and the answer.

    If the member fails during the wait, the command queues again with another lease. With the same lease,
    a member of etcd could delete the key of the second call at the end of the first one. The command fails
    if it then gets no lease for ``ttl`` seconds.
    """
    give_up_at = 0.0
    while True:
        with ExitStack() as stack:
            try:
                if give_up_at:
                    time.sleep(_LOOK_SECONDS)
                lease = stack.enter_context(LeaseSession(session, ttl))
                try:
                    answer = wait(lease.id)
                finally:
                    give_up_at = time.monotonic() + ttl
            except Interrupted:
                raise CtlError(EXIT_ERROR, "context canceled") from None
            except CallError as error:
                if error.status not in _MEMBER_FAILED or time.monotonic() >= give_up_at:
                    raise
            else:
                yield lease, answer
                return


def run_lock(session: Session, words: Words, params: Params) -> None:
    """Acquire a lock, and hold it until a signal arrives or while a command runs."""
    if not words:
        raise CtlError(
            EXIT_BAD_ARGUMENTS, "lock takes a lock name argument and an optional command to execute"
        )
    name, *command = words

    def wait(lease_id: int) -> lock.LockResponse:
        request = lock.LockRequest(name=name, lease=lease_id)
        return session.client.call("v3lockpb.Lock/Lock", request, lock.LockResponse, patient=True)

    with interruptible(), _own_turn(session, params["ttl"], wait) as (lease, taken):
        try:
            if command:
                _run(command, taken)
                return
            _print_key(session, taken.key, "lock lost on init")
            lease.wait_expired()
            raise CtlError(EXIT_ERROR, "session expired")
        except Interrupted:
            pass
        finally:
            if not lease.expired.is_set():
                unlock = lock.UnlockRequest(key=taken.key)
                session.call("v3lockpb.Lock/Unlock", unlock, lock.UnlockResponse)


def _run(command: Words, taken: lock.LockResponse) -> None:
    environment = {"ETCD_LOCK_KEY": os.fsdecode(taken.key), "ETCD_LOCK_REV": str(taken.header.revision)}
    try:
        done = subprocess.run(list(command), env={**environment, **os.environ}, check=False)
    except ValueError:
        raise CtlError(EXIT_ERROR, "exec: environment variable contains NUL") from None
    except OSError:
        name = os.fsdecode(command[0])
        raise CtlError(EXIT_ERROR, f'exec: "{name}": executable file not found in $PATH') from None
    if done.returncode > 0:
        raise CtlError(done.returncode, f"exit status {done.returncode}")
    if done.returncode < 0:
        raise CtlError(EXIT_ERROR, f"signal: {-done.returncode}")


def _print_key(session: Session, key: bytes, lost: str) -> None:
    response = session.call("KV/Range", pb.RangeRequest(key=key), pb.RangeResponse)
    if not response.kvs:
        raise CtlError(EXIT_ERROR, lost)
    session.printer.answer(response)
    session.streams.flush()


def run_elect(session: Session, words: Words, params: Params) -> None:
    """Campaign in an election and lead until a signal arrives, or print the leaders."""
    if not 1 <= len(words) <= 2:
        raise CtlError(
            EXIT_BAD_ARGUMENTS, "elect takes one election name argument and an optional proposal argument"
        )
    if len(words) == 1:
        if not params["listen"]:
            raise CtlError(EXIT_BAD_ARGUMENTS, "no proposal argument but -l not set")
        _observe(session, words[0])
        return
    if params["listen"]:
        raise CtlError(EXIT_BAD_ARGUMENTS, "proposal given but -l is set")

    def wait(lease_id: int) -> election.CampaignResponse:
        request = election.CampaignRequest(name=words[0], lease=lease_id, value=words[1])
        method = "v3electionpb.Election/Campaign"
        return session.client.call(method, request, election.CampaignResponse, patient=True)

    with interruptible(), _own_turn(session, _SESSION_TTL, wait) as (lease, won):
        try:
            _print_key(session, won.leader.key, "elect: session expired")
            lease.wait_expired()
            raise CtlError(EXIT_ERROR, "elect: session expired")
        except Interrupted:
            resign = election.ResignRequest(leader=won.leader)
            session.call("v3electionpb.Election/Resign", resign, election.ResignResponse)


def _observe(session: Session, name: bytes) -> None:
    """Print each leader once. If the member fails, continue at any endpoint."""
    request = election.LeaderRequest(name=name)
    printed, has_begun = 0, False
    with interruptible(), suppress(Interrupted):
        while True:
            try:
                leaders = session.client.stream(
                    "v3electionpb.Election/Observe", request, election.LeaderResponse
                )
                has_begun = True
                for leader in leaders:
                    if leader.kv.mod_revision != printed:
                        printed = leader.kv.mod_revision
                        session.printer.answer(pb.RangeResponse(header=leader.header, kvs=[leader.kv]))
                        session.streams.flush()
            except CallError as error:
                if has_begun and error.status in _MEMBER_FAILED:
                    time.sleep(_LOOK_SECONDS)
                    continue
            raise CtlError(EXIT_ERROR, "elect: observer lost")
