"""The deadlines of a gRPC connection, without a connection."""

from math import inf

import pytest

from kvorum.net.grpc.keepalive import CLOSE_SECONDS, GOAWAY_SECONDS, Keepalive


def test_a_silent_client_gets_one_ping_and_is_dead_after_the_timeout() -> None:
    keepalive = Keepalive(10, 3)
    assert keepalive.next_deadline(last_read=0) == 10
    assert [keepalive.take_ping(now, last_read=0) for now in (9, 10, 12)] == [False, True, False]
    assert keepalive.next_deadline(last_read=0) == 13
    assert [keepalive.is_dead(now, last_read=0) for now in (12, 13)] == [False, True]


def test_any_bytes_answer_a_ping() -> None:
    keepalive = Keepalive(10, 3)
    assert keepalive.take_ping(10, last_read=0)
    assert not keepalive.is_dead(13, last_read=11)
    assert not keepalive.take_ping(13, last_read=11)
    assert keepalive.next_deadline(last_read=11) == 21


@pytest.mark.parametrize(("interval", "timeout"), [(0, 3), (10, 0)])
def test_zero_turns_pings_off(interval: float, timeout: float) -> None:
    assert Keepalive(interval, timeout).next_deadline(last_read=0) == inf


def test_the_second_goaway_is_due_once_and_the_close_has_a_deadline() -> None:
    keepalive = Keepalive(0, 0)
    due = keepalive.begin_goaway(5)
    assert due == keepalive.next_deadline(last_read=0) == 5 + GOAWAY_SECONDS
    assert [keepalive.take_goaway(now) for now in (5, due, due)] == [False, True, False]
    assert not keepalive.is_closing()
    due = keepalive.begin_close(20)
    assert keepalive.is_closing()
    assert due == keepalive.next_deadline(last_read=0) == 20 + CLOSE_SECONDS
    assert [keepalive.must_cut(now) for now in (20, due)] == [False, True]
