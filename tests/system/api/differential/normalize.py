"""Everything that the comparison ignores, with one function for each kind of difference.

Kvorum's responses may differ from etcd's in three ways only: values that must differ between two clusters,
results that etcd leaves to chance, and the deliberate differences in ``docs/reference/differences.md``.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from itertools import combinations, groupby
from typing import Any, Final

from google.protobuf.message import Message

from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.v3election_pb2 import CampaignResponse
from kvorum.proto.v3lock_pb2 import LockResponse

CHOSEN_LEASE: Final = -1
"""Replaces every lease ID that a server chose."""


def walk(message: Message) -> Iterator[Message]:
    """Yield a message and every message in it."""
    yield message
    for field, value in message.ListFields():
        if field.message_type is not None:
            for part in value if field.is_repeated else [value]:
                yield from walk(part)


def without_ids(message: Message) -> None:
    """Clear the cluster ID and member ID in every header: two clusters have different ones."""
    for part in walk(message):
        if isinstance(part, pb.ResponseHeader):
            part.ClearField("cluster_id")
            part.ClearField("member_id")


def without_order_among_equals(message: Message) -> None:
    """Sort the key-values of every range by key, because etcd's order of equal sort fields is random.

    ``tests/state/apply/test_range.py`` checks that Kvorum sorts by the requested field.
    """
    for part in walk(message):
        for field, value in part.ListFields():
            if field.name == "kvs":
                value.sort(key=lambda kv: kv.key)


def without_leases_of_bare_keys(message: Message) -> None:
    """Clear the lease of each key without a value in a range: etcd 3.7 mostly omits it with ``keys_only``."""
    for part in walk(message):
        if isinstance(part, pb.RangeResponse):
            for kv in part.kvs:
                if not kv.value:
                    kv.ClearField("lease")


def is_transaction_without_keys(request: Message) -> bool:
    """Return whether a request is a transaction that has at most other such transactions in it."""
    return all(isinstance(part, pb.TxnRequest | pb.RequestOp) for part in walk(request))


def may_keep_a_deleted_key(request: Message) -> bool:
    """Return whether a transaction deletes all keys from one on, and then keeps such a key's value or lease.

    etcd overlooks this overlap, and panics if the branch runs. Kvorum refuses it in either branch.
    """
    transactions = [one for one in walk(request) if isinstance(one, pb.TxnRequest)]
    branches = [branch for one in transactions for branch in (one.success, one.failure)]
    return any(_keeps_what_is_deleted(*pair) for branch in branches for pair in combinations(branch, 2))


def _keeps_what_is_deleted(earlier: Message, later: Message) -> bool:
    deletes = [one for one in walk(earlier) if isinstance(one, pb.DeleteRangeRequest)]
    puts = [one for one in walk(later) if isinstance(one, pb.PutRequest)]
    kept = [put.key for put in puts if put.ignore_value or put.ignore_lease]
    return any(delete.range_end == b"\0" and delete.key <= key for delete in deletes for key in kept)


def of_faulty_transaction(answer: object) -> object:
    """Return one error for all faults of a branch: etcd 3.7 names the first one, and Kvorum that of a put."""
    faults = ("is a future revision", "has been compacted", "key not found", "requested lease not found")
    if isinstance(answer, tuple) and answer[1].endswith(faults):
        return "REFUSED", "an operation of the branch is not possible"
    return answer


def without_order_of_lease_keys(message: Message) -> None:
    """Sort the keys of a lease, because etcd lists them in the random order of a Go map."""
    if isinstance(message, pb.LeaseTimeToLiveResponse):
        message.keys.sort()


def without_order_among_equal_ttls(message: Message, ttls: Mapping[int, int]) -> None:
    """Sort listed leases with the same TTL by ID. ``ttls`` holds the TTL of each granted lease.

    Kvorum does so if their ends are less than a millisecond apart; etcd counts nanoseconds.
    """
    if isinstance(message, pb.LeaseLeasesResponse):
        runs = groupby((lease.ID for lease in message.leases), key=lambda lease: ttls.get(lease, 0))
        ordered = [lease for _, run in runs for lease in sorted(run)]
        del message.leases[:]
        message.leases.extend(pb.LeaseStatus(ID=lease) for lease in ordered)


def without_chosen_leases(message: Message, given: Collection[int]) -> None:
    """Replace lease IDs that a server chose: they depend on the member's ID and the time."""
    if isinstance(message, pb.LeaseGrantResponse) and message.ID not in given:
        assert message.ID > 0, "a lease that a server chooses is positive"
        message.ID = CHOSEN_LEASE
    elif isinstance(message, pb.LeaseLeasesResponse):
        for lease in message.leases:
            if lease.ID not in given:
                lease.ID = CHOSEN_LEASE


def without_passing_time(message: Message, elapsed_seconds: float) -> None:
    """Replace a remaining TTL with its first value if the elapsed time explains the difference."""
    if isinstance(message, pb.LeaseTimeToLiveResponse) and message.grantedTTL:
        left = message.grantedTTL - message.TTL
        # Both servers truncate the remaining time, and some time has always passed.
        if 1 <= left <= elapsed_seconds + 2:
            message.TTL = message.grantedTTL - 1


def refusal_of_body(code: str) -> tuple[str, str]:
    """Return the error of an undecodable body without its text: only the code must be equal."""
    return code, "unreadable"


def of_lost_place(answer: object, *, key_exists: bool) -> object:
    """Return a common value for Lock and Campaign calls whose own key was deleted while they waited.

    etcd reports success to a campaigner, and to a lock call if a key of that name exists again. Kvorum
    refuses both (``docs/reference/differences.md``).
    """
    if isinstance(answer, CampaignResponse) or answer == ("UNKNOWN", "election: not leader"):
        return "lost its place"
    if key_exists and (
        isinstance(answer, LockResponse) or answer == ("UNKNOWN", "mutex: session is expired")
    ):
        return "lost its place"
    return answer


REVISIONS: Final = frozenset(
    (
        "revision",
        "min_mod_revision",
        "max_mod_revision",
        "min_create_revision",
        "max_create_revision",
        "create_revision",
        "mod_revision",
        "start_revision",
        "rev",
    )
)


def shifted(request: Message, base: int) -> Any:
    """Return a copy of the request with every positive revision in it shifted by ``base``."""
    copy = type(request)()
    copy.CopyFrom(request)
    _each_revision(copy, lambda revision: revision + base if revision > 0 else revision)
    return copy


def _each_revision(message: Message, change: Callable[[int], int]) -> None:
    for part in walk(message):
        for field, value in part.ListFields():
            if field.name in REVISIONS and field.message_type is None:
                setattr(part, field.name, change(value))
