"""``lease grant|revoke|timetolive|list|keep-alive``.

Source of behaviour: etcdctl ``command/lease_command.go``.
"""

import threading
import time
from collections.abc import Iterator
from typing import Final

from kvorum.base.golang import GoRangeError, GoSyntaxError, parse_int, quote
from kvorum.client.limits import CALL_SECONDS, RENEWAL_SECONDS
from kvorum.client.transport.ends import may_resume
from kvorum.config.flags import BOOL, Flag
from kvorum.errors import ERR_LEASE_NOT_FOUND, ERR_NO_LEADER
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_BAD_CONNECTION, EXIT_ERROR, CtlError
from kvorum.tools.ctl import response_format
from kvorum.tools.ctl.commands.keys import Params, Words, parse_lease, texts_of
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.session import Session

_LEADER_SECONDS: Final = 7.0
"""The first renewal waits at least this long for a leader, as a member with the default flags would."""
_RETRY_SECONDS: Final = 0.2
_NO_WORKING_LEADER: Final = (ERR_NO_LEADER.message, "not a primary lessor")

TIME_TO_LIVE_FLAGS: Final = [Flag("keys", BOOL, "false", "print the keys of the lease")]
KEEP_ALIVE_FLAGS: Final = [Flag("once", BOOL, "false", "renew the lease only once")]


def run_grant(session: Session, words: Words, params: Params) -> None:
    (text,) = texts_of(words, 1, "lease grant command needs TTL argument")
    try:
        ttl = parse_int(text)
    except (GoSyntaxError, GoRangeError) as error:
        problem = "invalid syntax" if isinstance(error, GoSyntaxError) else "value out of range"
        raise CtlError(
            EXIT_BAD_ARGUMENTS, f"bad TTL (strconv.ParseInt: parsing {quote(text)}: {problem})"
        ) from None
    try:
        response = session.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=ttl), pb.LeaseGrantResponse)
    except CallError as error:
        raise CtlError(EXIT_ERROR, f"failed to grant lease ({error.message})") from None
    session.printer.answer(response)


def run_revoke(session: Session, words: Words, params: Params) -> None:
    number = _lease(words, "lease revoke command needs 1 argument")
    try:
        response = session.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=number), pb.LeaseRevokeResponse)
    except CallError as error:
        raise CtlError(EXIT_ERROR, f"failed to revoke lease ({error.message})") from None
    session.show(response, [f"lease {response_format.lease_id(number)} revoked"])


def run_time_to_live(session: Session, words: Words, params: Params) -> None:
    number = _lease(words, "lease timetolive command needs lease ID as argument")
    request = pb.LeaseTimeToLiveRequest(ID=number, keys=params["keys"])
    try:
        response = session.call("Lease/LeaseTimeToLive", request, pb.LeaseTimeToLiveResponse)
    except CallError as error:
        raise CtlError(EXIT_BAD_CONNECTION, error.message) from None
    session.show(response, [response_format.time_to_live(response, keys=params["keys"])])


def run_list(session: Session, words: Words, params: Params) -> None:
    try:
        response = session.call("Lease/LeaseLeases", pb.LeaseLeasesRequest(), pb.LeaseLeasesResponse)
    except CallError as error:
        raise CtlError(EXIT_BAD_CONNECTION, error.message) from None
    session.printer.answer(response)


def run_keep_alive(session: Session, words: Words, params: Params) -> None:
    """Renew a lease once, or until it is gone, which is an error."""
    number = _lease(words, "lease keep-alive command needs lease ID as argument")
    printer = session.printer
    leader_seconds = max(_LEADER_SECONDS, session.settings.command_timeout.seconds)
    for response in steady_renewals(session, number, leader_seconds):
        if response.TTL <= 0:
            if params["once"]:
                raise CtlError(EXIT_BAD_CONNECTION, ERR_LEASE_NOT_FOUND.message)
            break
        printer.answer(response)
        session.streams.flush()
        if params["once"]:
            return
    if params["once"]:  # the stream has ended without a response
        raise CtlError(EXIT_BAD_CONNECTION, "the member has ended the stream without renewing the lease")
    if printer.format == "simple":
        printer.line(f"lease {response_format.lease_id(number)} expired or revoked.")
    raise CtlError(EXIT_BAD_CONNECTION, ERR_LEASE_NOT_FOUND.message)


def steady_renewals(
    session: Session, number: int, leader_seconds: float = 0.0
) -> Iterator[pb.LeaseKeepAliveResponse]:
    """Renew a lease as ``renewals`` does. Reopen a broken stream until the lease must have expired.

    The first renewal waits for a leader for ``leader_seconds``. After it, no error ends the renewals while
    the lease may exist, as in etcd's client: a stalled leader of etcd, for one, sends an error so that the
    client asks again.

    Raises:
        CtlError: The first renewal failed, or later ones were refused until the lease must have expired.
    """
    lives_until, first_until = 0.0, time.monotonic() + leader_seconds
    left: float | None = None
    while left is None or left > 0:
        refusal = None
        try:
            for response in renewals(session, number, timeout_seconds=left and _patience_seconds(left)):
                lives_until = time.monotonic() + response.TTL
                yield response
        except CallError as error:
            if not lives_until:
                if error.details not in _NO_WORKING_LEADER or time.monotonic() >= first_until:
                    raise
                time.sleep(_RETRY_SECONDS)
                continue
            if not may_resume(error.status, error.details):
                refusal = error
        time.sleep(_RETRY_SECONDS)
        left = lives_until - time.monotonic()
        if left <= 0 and refusal is not None:
            raise refusal  # "expired or revoked" would hide the cause


def renewals(
    session: Session, number: int, timeout_seconds: float | None
) -> Iterator[pb.LeaseKeepAliveResponse]:
    """Renew a lease three times in its TTL, and yield the responses. TTL 0 means that the lease is gone.

    ``timeout_seconds`` is for the first response. A member that loses its leader ends the stream.

    Raises:
        CallError: The member does not respond.
    """
    request = pb.LeaseKeepAliveRequest(ID=number)
    stream = session.client.stream(
        "Lease/LeaseKeepAlive",
        request,
        pb.LeaseKeepAliveResponse,
        several=True,
        timeout_seconds=timeout_seconds,
        require_leader=True,
    )
    try:
        for response in stream:
            yield response
            threading.Event().wait(min(response.TTL / 3, threading.TIMEOUT_MAX))
            stream.send(request, timeout_seconds=_patience_seconds(response.TTL))
    except CallError as error:
        error.code = EXIT_BAD_CONNECTION
        raise
    finally:
        stream.cancel()


def _patience_seconds(left_seconds: float) -> float:
    """Return how long to wait for a renewal, so that another member can still be asked."""
    return min(max(left_seconds / 3, RENEWAL_SECONDS), CALL_SECONDS)


def _lease(words: Words, problem: str) -> int:
    (text,) = texts_of(words, 1, problem)
    return parse_lease(text, "lease ID arg")
