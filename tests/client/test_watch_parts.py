"""The cursor and the retry state of a watch, without a member."""

from hypothesis import given
from hypothesis import strategies as st

from kvorum.client import limits
from kvorum.client.errors import error_of
from kvorum.client.watch import events_of
from kvorum.client.watching.cursor import ProgressRequests, WatchCursor
from kvorum.client.watching.retries import WatchRetries
from kvorum.errors import ERR_NO_LEADER, PERMISSION_DENIED, UNAVAILABLE
from kvorum.proto import rpc_pb2 as pb


def take(cursor, changes=(), revision=0, **fields):
    """Give a response with these pairs of revision and key to a cursor, and return the new pairs."""
    events = [{"kv": {"mod_revision": at, "key": key}} for at, key in changes]
    response = pb.WatchResponse(header={"revision": revision, "cluster_id": 1}, events=events, **fields)
    taken = cursor.take(response, [*events_of(response.events, previous=False)])
    return [(event.revision, event.key) for event in taken]


@given(st.lists(st.integers(1, 4), max_size=8), st.lists(st.tuples(st.integers(1, 5), st.booleans())))
def test_each_event_comes_once_wherever_streams_end(sizes, fragments):
    history = [(at, bytes([key])) for at, size in enumerate(sizes, 1) for key in range(size)]
    cursor, unsent, seen = WatchCursor(pb.WatchCreateRequest(), 1), history, []
    for size, breaks in [*fragments, (len(history), False)]:
        sent, unsent = unsent[:size], unsent[size:]
        seen += take(cursor, sent, fragment=bool(unsent))
        assert seen == [change for change in history if change[0] <= cursor.revision]
        if breaks:
            cursor.drop_fragments()
            unsent = [change for change in history if change[0] >= cursor.next]
    assert seen == history


def test_only_reliable_progress_passes_a_compaction_and_no_further():
    cursor = WatchCursor(pb.WatchCreateRequest(), 0)
    take(cursor, revision=4, created=True)
    cursor.note_progress(20, is_reliable=False)
    assert (cursor.pass_compaction(10), cursor.next, cursor.revision) == (False, 5, 20)
    cursor.note_progress(20, is_reliable=True)
    assert (cursor.pass_compaction(10), cursor.next, cursor.quiet_since) == (True, 11, 5)


def test_a_read_without_the_last_event_belongs_to_another_history():
    cursor = WatchCursor(pb.WatchCreateRequest(), 1)
    take(cursor, created=True)
    take(cursor, [(3, b"k")])
    assert cursor.probe().key == b"k"
    for cluster, revision, differs in [(1, 3, False), (1, 2, True), (2, 3, True)]:
        found = pb.RangeResponse(header={"cluster_id": cluster}, kvs=[{"mod_revision": revision}])
        assert cursor.contradicts(found) == differs


def test_the_reader_gets_only_the_progress_that_it_wants():
    requests, stream = ProgressRequests(), object()
    assert [requests.is_due(stream) for _ in range(4)] == [True, True, False, True]
    requests.note_response()
    assert (requests.answers, requests.is_due(stream)) == (0, True)
    requests.is_wanted = True
    requests.note_response()
    assert requests.answers == 1


def test_only_a_lone_failure_has_no_pause():
    retries = WatchRetries()
    assert retries.count_failure(100) is None
    retries.note_success()
    assert retries.count_failure(100) == limits.FIRST_RETRY_SECONDS
    assert retries.count_failure(200) is not None


def test_a_member_without_a_leader_exhausts_no_retries():
    retries = WatchRetries()
    for _ in range(limits.RETRIES + 1):
        assert not retries.are_exhausted
        retries.note_error(error_of(UNAVAILABLE, "gone"))
    assert retries.are_exhausted
    retries.note_error(error_of(ERR_NO_LEADER.code, ERR_NO_LEADER.message))
    assert not retries.are_exhausted


def test_a_denied_permission_gets_one_new_login():
    retries, denied = WatchRetries(), error_of(PERMISSION_DENIED, "denied")
    assert [retries.needs_login(denied, False, lambda: True) for _ in range(2)] == [True, False]
