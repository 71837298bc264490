"""Which commit notices the leader holds back."""

import asyncio

import pytest

from kvorum.cluster.commit_notices import CommitNotices
from kvorum.raft.types import MSG_APP, Entry, Message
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
