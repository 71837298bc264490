"""Which commit notices the leader holds back, and which heartbeats and responses are dropped."""

import asyncio

import pytest

from kvorum.cluster.commit_notices import CommitNotices
from kvorum.raft.types import MSG_APP, MSG_APP_RESP, MSG_HEARTBEAT, MSG_HEARTBEAT_RESP, Entry, Message
from tests.support.counting.idle_clock import run_with_idle_clock


class Wire(list):
    send = list.extend


@pytest.mark.parametrize(
    ("pause", "is_awaited", "at_once", "in_the_end"),
    [
        pytest.param(0.05, False, [1, 2, 3], [1, 2, 3], id="rare writes"),
        pytest.param(0.0005, False, [1], [1, 3], id="one write after another"),
        pytest.param(0.0005, True, [1, 2, 3], [1, 2, 3], id="the follower has clients"),
    ],
)
def test_a_notice_waits_only_if_entries_are_likely_to_replace_it(pause, is_awaited, at_once, in_the_end):
    async def main():
        wire = Wire()
        notices = CommitNotices(wire, asyncio.get_running_loop())
        if is_awaited:
            notices.awaited_by(2)
        for index in (1, 2, 3):
            await asyncio.sleep(pause)
            notices.send([Message(MSG_APP, 2, entries=[Entry(1, index)])])
            notices.send([Message(MSG_APP, 2, commit=index)])
        assert [message.commit for message in wire if not message.entries] == at_once
        await asyncio.sleep(1)
        assert [message.commit for message in wire if not message.entries] == in_the_end

    run_with_idle_clock(main())


EVENTS = {
    "E": Message(MSG_APP, 2, entries=[Entry(1, 1)]),
    "H": Message(MSG_HEARTBEAT, 2),
    "C": Message(MSG_HEARTBEAT, 2, context=b"of reads"),
    "a": Message(MSG_APP_RESP, 2),
    "h": Message(MSG_HEARTBEAT_RESP, 2),
    "c": Message(MSG_HEARTBEAT_RESP, 2, context=b"of reads"),
}
"""What a member sends. "+" stands for an acknowledgement that it receives."""


@pytest.mark.parametrize(
    ("events", "sent"),
    [
        pytest.param("HHH", "HHH", id="an idle leader"),
        pytest.param("E+HE+HHH", "EEHH", id="acknowledged entries replace one heartbeat"),
        pytest.param("EHEH", "EHEH", id="the follower's disk stalls"),
        pytest.param("EH+H", "EHH", id="a late acknowledgement replaces none"),
        pytest.param("E+CC", "ECC", id="reads wait for their heartbeats"),
        pytest.param("hhhhh", "hhh", id="an idle follower"),
        pytest.param("hah", "hah", id="a heartbeat may have been dropped after the acknowledgement"),
        pytest.param("hcc", "hcc", id="reads wait for their responses"),
    ],
)
@pytest.mark.parametrize("election_ticks", [9, 10])
def test_each_side_hears_the_other_after_at_most_two_intervals(events, sent, election_ticks):
    async def main():
        wire = Wire()
        notices = CommitNotices(wire, asyncio.get_running_loop(), election_ticks)
        for event in events:
            if event == "+":
                notices.acknowledged_by(2)
            else:
                notices.send([EVENTS[event]])
        assert wire == [
            EVENTS[event] for event in (sent if election_ticks == 10 else events.replace("+", ""))
        ]

    run_with_idle_clock(main())
