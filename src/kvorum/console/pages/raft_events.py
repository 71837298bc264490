"""The events that the page of Raft draws. Real members and the simulator give the same ones.

Each event has the time ``at`` in seconds, and one of these groups of fields:

    members                      the ID and the name of each member
    member, state                a RaftState (``proto/inspect.proto``), or as much as a status has
    member, sent                 a list of RaftMessage
    member, condition, problem   "up", "silent", or "unknown" if the console cannot ask; in the simulator
                                 also "down", "paused" and "stalled"
    member, skipped, lost        how many events the member has left out
    cuts, broken_links           the links that are cut now, each as sender and receiver; for real members
                                 also the doctor's sentences about them

Only the simulator has these:

    fault                        a line of the trace
    verdict                      the last event: ``digest``, and after a violation ``checker`` and ``what``
"""

from kvorum.console.calls import Answer
from kvorum.proto.inspect_pb2 import RaftMessage, RaftState


def id_text(member_id: int) -> str:
    """Return the ID of a member, or an empty text for 0."""
    return f"{member_id:x}" if member_id else ""


def state_fields(state: RaftState) -> Answer:
    """Return the field ``state`` of an event."""
    plain = "role", "term", "first", "last", "stored", "committed", "applied"
    lists_of_ids = "granted", "refused", "voters", "outgoing", "learners"
    return {
        **{name: getattr(state, name) for name in plain},
        **{name: list(map(id_text, getattr(state, name))) for name in lists_of_ids},
        "vote": id_text(state.vote),
        "leader": id_text(state.leader),
        "terms": sorted(state.terms.items()),
        "changes": list(state.changes),
    }


def message_fields(message: RaftMessage) -> Answer:
    """Return an item of the field ``sent``."""
    plain = "type", "term", "index", "committed", "count", "reject"
    return {name: getattr(message, name) for name in plain} | {"to": id_text(message.to)}
