"""``member add|remove|update|promote|list`` and ``move-leader``.

Source of behaviour: etcdctl ``command/member_command.go``, ``move_leader_command.go``.
"""

import time
from typing import Final

from kvorum.base.golang import quote
from kvorum.base.urls import parse_dialled_urls
from kvorum.config.flags import BOOL, STRING, Flag
from kvorum.config.typos import member_name_problem
from kvorum.errors import ERR_LEARNER_NOT_READY
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.cli.arguments import parse_number
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.ctl.commands.endpoints import member_list
from kvorum.tools.ctl.commands.keys import CONSISTENCY, Params, Words, is_serializable, text_of, texts_of
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.session import Session

_PROMOTION_RETRY_SECONDS: Final = 1.0
_BAD_ID: Final = "bad member ID arg ({}), expecting ID in Hex"

ADD_FLAGS: Final = [
    Flag("peer-urls", STRING, "", "comma-separated peer URLs of the new member"),
    Flag("learner", BOOL, "false", "add the member as a non-voting learner"),
]
UPDATE_FLAGS: Final = [Flag("peer-urls", STRING, "", "comma-separated new peer URLs of the member")]
PROMOTE_FLAGS: Final = [Flag("wait", BOOL, "false", "retry until the learner has caught up")]
LIST_FLAGS: Final = [CONSISTENCY]


def run_add(session: Session, words: Words, params: Params) -> None:
    """Add a member, and print the settings to start it with."""
    if not words:
        raise CtlError(EXIT_BAD_ARGUMENTS, "member name not provided")
    name = text_of(words[0])
    if problem := member_name_problem(name):  # the cluster learns the name only when the member starts
        session.streams.error(f"Warning: {problem}; start the member with another name\n")
    urls = _peer_urls(params)
    request = pb.MemberAddRequest(peerURLs=urls, isLearner=params["learner"])
    response = session.call("Cluster/MemberAdd", request, pb.MemberAddResponse)
    number = response.member.ID
    cluster = [
        f"{name if number == member.ID else member.name}={url}"
        for member in response.members
        for url in member.peerURLs
    ]
    how = "as learner " if response.member.isLearner else ""
    session.show(
        response,
        [
            f"Member {number:16x} added {how}to cluster {response.header.cluster_id:16x}",
            "",
            f"ETCD_NAME={quote(name)}",
            f"ETCD_INITIAL_CLUSTER={quote(','.join(cluster))}",
            f"ETCD_INITIAL_ADVERTISE_PEER_URLS={quote(','.join(urls))}",
            'ETCD_INITIAL_CLUSTER_STATE="existing"',
        ],
    )


def run_remove(session: Session, words: Words, params: Params) -> None:
    request = pb.MemberRemoveRequest(ID=_member(words))
    response = session.call("Cluster/MemberRemove", request, pb.MemberRemoveResponse)
    session.show(response, [f"Member {request.ID:16x} removed from cluster {response.header.cluster_id:16x}"])


def run_update(session: Session, words: Words, params: Params) -> None:
    request = pb.MemberUpdateRequest(ID=_member(words), peerURLs=_peer_urls(params))
    response = session.call("Cluster/MemberUpdate", request, pb.MemberUpdateResponse)
    session.show(response, [f"Member {request.ID:16x} updated in cluster {response.header.cluster_id:16x}"])


def run_promote(session: Session, words: Words, params: Params) -> None:
    """Promote a learner to a voting member. ``--wait`` retries only while the learner is behind."""
    request = pb.MemberPromoteRequest(ID=_member(words))
    notice = f"Waiting until member {request.ID:x} has started and caught up with the leader.\n"
    while True:
        try:
            response = session.call("Cluster/MemberPromote", request, pb.MemberPromoteResponse)
            break
        except CallError as error:
            if not params["wait"] or ERR_LEARNER_NOT_READY.message not in str(error):
                raise
        session.streams.error(notice)
        notice = ""
        time.sleep(_PROMOTION_RETRY_SECONDS)
    session.show(response, [f"Member {request.ID:16x} promoted in cluster {response.header.cluster_id:16x}"])


def run_list(session: Session, words: Words, params: Params) -> None:
    session.printer.members(member_list(session, linearizable=not is_serializable(params)))


def run_move_leader(session: Session, words: Words, params: Params) -> None:
    """Transfer leadership to another member. The leader must be among the endpoints."""
    target = _member(words, "move-leader command needs 1 argument", "{}")
    endpoints = session.settings.endpoints
    for endpoint in endpoints:
        status = session.call("Maintenance/Status", pb.StatusRequest(), pb.StatusResponse, endpoint)
        if status.header.member_id == status.leader:
            break
    else:
        raise CtlError(EXIT_BAD_ARGUMENTS, f"no leader endpoint given at [{' '.join(endpoints)}]")
    request = pb.MoveLeaderRequest(targetID=target)
    response = session.call("Maintenance/MoveLeader", request, pb.MoveLeaderResponse, endpoint)
    session.show(response, [f"Leadership transferred from {status.leader:x} to {target:x}"])


def _peer_urls(params: Params) -> list[str]:
    if not params["peer_urls"]:
        raise CtlError(EXIT_BAD_ARGUMENTS, "member peer urls not provided")
    urls: list[str] = params["peer_urls"].split(",")
    try:
        parse_dialled_urls(urls)
    except ValueError as error:
        raise CtlError(EXIT_ERROR, str(error)) from None
    return urls


def _member(words: Words, missing: str = "member ID is not provided", invalid: str = _BAD_ID) -> int:
    (text,) = texts_of(words, 1, missing)
    try:
        return parse_number(text, 16, signed=False)
    except ValueError as error:
        raise CtlError(EXIT_BAD_ARGUMENTS, invalid.format(error)) from None
