"""Statuses and observations for examples of the planner.

The members a, b and c form a cluster whose log ends with entry 10 of term 2, and d is a fourth host. In each
example, the first status is that of the member that decides.
"""

from dataclasses import replace

import pytest

from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.integrity import planner, states
from kvorum.member.integrity.history import EMPTY, LogMark
from kvorum.member.integrity.states import DataState, Observation, StopAsRemoved, Wait
from kvorum.member.integrity.status import FileState, PeerStatus, Promise

IDS = {"a": 1, "b": 2, "c": 3, "d": 4, "": 0}
MARKS = LogMark(1, 1, EMPTY), LogMark(4, 2, EMPTY), LogMark(5, 2, 777)


def url(host):
    return f"http://{host}:2380"


def listing(names="abc", **moved):
    return tuple(
        MemberInfo(IDS[name], (url(moved.get(name, name)),), name, ("http://any",)) for name in names
    )


def runs(name, leader="", *, end=10, term=2, at=None, **fields):
    status = PeerStatus(
        name=name, peer_urls=(url(at or name),), state="running", run=1, admits=True,
        member_id=IDS[name], cluster_id=7, members=listing(), leader=IDS[leader], marks=MARKS,
        term=term, promise=Promise(term, 0, 0, end), committed_term=term, last_term=term, last_index=end,
    )  # fmt: skip
    return replace(status, **fields)


def starts(name, files="intact", **fields):
    state = states.announced(DataState.CHECKING, FileState(files), has_raft=False)
    return runs(name, state=state, files=FileState(files), is_damaged=files == "damaged", **fields)


def empty(name, at=None, **fields):
    status = PeerStatus(name=name, peer_urls=(url(at or name),), state="blank", files=FileState.BLANK, run=1)
    return replace(status, **{"admits": True, **fields})


def forced(name, **fields):
    """Return a member that was forced at entry 10, and has been written to since."""
    removed = {IDS[other]: (2, 10) for other in "abc" if other != name}
    marks = *MARKS, LogMark(11, 2, 888), LogMark(13, 3, EMPTY), LogMark(14, 3, 999)
    return replace(
        runs(name, name, end=20, term=3, marks=marks, members=listing(name), returning=removed),
        **{"has_removed_asker": True, **fields},
    )


def decision(own, *peers, callers=(), earlier=(), silent="", state=None, age=100, **observed):
    """Return the next state with the actions, and what they say."""
    seen = Observation(
        own=own,
        peers=[replace(peer, address=peer.address or peer.peer_urls[0]) for peer in peers],
        callers=[replace(peer, address=peer.peer_urls[0]) for peer in callers],
        earlier=[replace(peer, address=peer.peer_urls[0]) for peer in earlier],
        silent={(url(host),): "timeout" for host in silent},
        age=age,
        **{"listed_names": "abc", **observed},
    )
    usual = DataState.RUNNING if own.is_running else DataState.CHECKING
    after, actions = planner.decide(DataState.UNREAD if "force" in observed else state or usual, seen)
    told = [
        f"{action.why.cause} {action.why.advice}"
        if isinstance(action, Wait | StopAsRemoved)
        else repr(action)
        for action in actions
    ]
    return " ".join([after.name, *(type(action).__name__ for action in actions)]), " ".join(told)


def example(story, expected, *statuses, says="", **observed):
    return pytest.param(statuses, observed, expected, says, id=story)


def founder(name, **fields):
    """Return a member that has founded the cluster, and has had no leader."""
    unpublished = tuple(MemberInfo(member.id, member.peer_urls, member.name) for member in listing())
    return runs(name, **{"end": 3, "term": 1, "marks": MARKS[:1], "members": unpublished, **fields})
