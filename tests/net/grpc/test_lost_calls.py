"""The end of a connection with very many calls doesn't hold up others."""

import socket
from itertools import pairwise
from pathlib import Path
from typing import Final

from kvorum.net.http2 import frames
from tests.net.http2.engine_kit import REQUEST, block
from tests.support.inside import running_inside
from tests.support.lanes import most_steps
from tests.support.waiting import wait_until

CALLS: Final = 5 * most_steps("requests")
WATCH: Final = "/etcdserverpb.Watch/Watch"


def test_the_calls_of_a_lost_connection_end_in_steps(tmp_path: Path) -> None:
    fields = block([*REQUEST[:2], (":path", WATCH), *REQUEST[3:]])
    with running_inside(tmp_path) as inside:
        streams = inside.node.watch_hub.streams
        before = len(streams)
        host, port = inside.endpoint.split(":")
        with socket.create_connection((host, int(port))) as connection:
            connection.sendall(frames.CLIENT_PREFACE + frames.settings_frame({}))
            for stream in range(1, 2 * CALLS, 2):
                connection.sendall(frames.frame(frames.HEADERS, frames.END_HEADERS, stream, fields))
            wait_until(lambda: len(streams) >= before + CALLS, "the calls")
            seen: list[int] = []

            def look() -> None:
                seen.append(len(streams))
                if seen[-1] > before:
                    inside.loop.call_soon(look)

            inside.call(look)
        wait_until(lambda: seen[-1] <= before, "the end of the calls")
    assert max(one - following for one, following in pairwise(seen)) <= most_steps("requests") + 1
