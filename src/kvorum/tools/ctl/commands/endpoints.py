"""``endpoint health|status|hashkv``: the state of individual members.

Source of behaviour: etcdctl ``command/ep_command.go``.
"""

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from kvorum.base.duration import Duration
from kvorum.client.transport.clusters import MIXED_CLUSTERS
from kvorum.config.flags import BOOL, INT, Flag
from kvorum.errors import ERR_PERMISSION_DENIED
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.ctl.client import Client
from kvorum.tools.ctl.commands.keys import Params, Words
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.printers import Health
from kvorum.tools.ctl.session import Session
from kvorum.tools.ctl.settings import Settings

_ALARMS: Final = {pb.NOSPACE: "NOSPACE ", pb.CORRUPT: "CORRUPT "}
_AT_ONCE: Final = 16

ENDPOINT_FLAGS: Final = [Flag("cluster", BOOL, "false", "ask every member of the cluster")]
"""The flags that all ``endpoint`` commands have."""
HASHKV_FLAGS: Final = [*ENDPOINT_FLAGS, Flag("rev", INT, "0", "hash up to this revision")]


def cluster_endpoints(session: Session, params: Params) -> Sequence[str]:
    """Return the given endpoints, or those of all members with ``--cluster``."""
    if not params["cluster"]:
        return session.settings.endpoints
    try:
        return _urls(session, member_list(session))
    except CallError as error:
        raise CtlError(
            EXIT_ERROR, f"failed to fetch endpoints from etcd cluster member list: {error.message}"
        ) from None


def _urls(session: Session, response: pb.MemberListResponse) -> list[str]:
    """Return the client URLs. A member without any is no failure: scripts take that for "no cluster"."""
    for member in response.members:
        if not member.clientURLs:
            session.streams.error(f"Skipping member {member.ID:x}, which has not started yet\n")
    return [url for member in response.members for url in member.clientURLs]


def _inspected(session: Session, params: Params) -> Sequence[str]:
    """Return the same endpoints. If the given ones have different clusters, ``--cluster`` means them all."""
    client = session.client
    try:
        return cluster_endpoints(session, params)
    except CtlError as error:
        if MIXED_CLUSTERS not in error.message:
            raise
    finally:
        client.allow_mixed_clusters()
    listed = (_listed_at(session, each) for each in session.settings.endpoints)
    return [*dict.fromkeys(url for urls in listed for url in urls)]


def _listed_at(session: Session, endpoint: str) -> list[str]:
    """Return the client URLs of an endpoint's cluster, or the endpoint itself, to show why it has failed."""
    try:
        response = session.call("Cluster/MemberList", pb.MemberListRequest(), pb.MemberListResponse, endpoint)
    except CallError:
        return [endpoint]
    return _urls(session, response)


def member_list(session: Session, *, linearizable: bool = True) -> pb.MemberListResponse:
    request = pb.MemberListRequest(linearizable=linearizable)
    return session.call("Cluster/MemberList", request, pb.MemberListResponse)


def run_health(session: Session, words: Words, params: Params) -> None:
    """Check that each endpoint can commit a read and has no alarm."""
    printer = session.printer
    endpoints = _inspected(session, params)
    with ThreadPoolExecutor(_AT_ONCE) as pool:
        healths = list(pool.map(lambda endpoint: _health(session.settings, endpoint), endpoints))
    printer.health(healths)
    if any(item.error for item in healths):
        raise CtlError(EXIT_ERROR, "unhealthy cluster")


def _health(settings: Settings, endpoint: str) -> Health:
    # Each endpoint has its own client, so that one that hangs does not delay the others.
    with Client(settings._replace(endpoints=(endpoint,))) as client:
        begin = time.monotonic_ns()
        problem = ""
        try:
            client.call("KV/Range", pb.RangeRequest(key=b"health"), pb.RangeResponse)
        except CallError as error:
            if error.message != ERR_PERMISSION_DENIED.message:  # a refused read is a committed one, too
                problem = error.message
        took = str(Duration(time.monotonic_ns() - begin))
        problem = problem or _alarms(client)
        return Health(endpoint, not problem, took, problem)


def _alarms(client: Client) -> str:
    try:
        response = client.call(
            "Maintenance/Alarm", pb.AlarmRequest(action=pb.AlarmRequest.GET), pb.AlarmResponse
        )
    except CallError:
        return "Unable to fetch the alarm list"
    if not response.alarms:
        return ""
    return "Active Alarm(s): " + "".join(_ALARMS.get(item.alarm, "UNKNOWN ") for item in response.alarms)


def run_status(session: Session, words: Words, params: Params) -> None:
    statuses, failed = [], False
    for endpoint in _inspected(session, params):
        try:
            status = session.call("Maintenance/Status", pb.StatusRequest(), pb.StatusResponse, endpoint)
            statuses.append((endpoint, status))
        except CallError as error:
            failed = True
            session.streams.error(f"Failed to get the status of endpoint {endpoint} ({error.message})\n")
    session.printer.statuses(statuses)
    if failed:
        raise CtlError(EXIT_ERROR)


def run_hashkv(session: Session, words: Words, params: Params) -> None:
    hashes, failure = [], ""
    request = pb.HashKVRequest(revision=params["rev"])
    for endpoint in _inspected(session, params):
        try:
            answer = session.call("Maintenance/HashKV", request, pb.HashKVResponse, endpoint)
            hashes.append((endpoint, answer))
        except CallError as error:
            failure = error.message
            session.streams.error(f"Failed to get the hash of endpoint {endpoint} ({error.message})\n")
    session.printer.hashes(hashes)
    if failure:
        raise CtlError(EXIT_ERROR, failure)
