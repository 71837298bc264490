"""What programs can ask of the runner while they use its members, over HTTP.

``GET <url>/stop/1`` stops the second member. A program's test thus chooses the moment, in any language. At
most one member is stopped at a time: the next such request starts it again first. A cluster of one member is
restarted, so that the program can go on.

``GET <url>/crash`` does the same to the leader, but with SIGKILL.

``GET <url>/start`` starts the member that was stopped.

``GET <url>/renew`` replaces the cluster by a new one with the same addresses. Its store is empty, and its
revisions begin again.
"""

import shutil
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

from tests.support.cluster import Cluster
from tests.support.process import Member


@contextmanager
def controlling(cluster: Cluster) -> Iterator[str]:
    """Serve these requests and yield the URL. The answer to a request comes when its work is done."""
    members = cluster.members

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            match self.path.split("/"):
                case ["", "stop", place] if place.isdecimal() and int(place) < len(members):
                    _start(members)
                    _stop(members, members[int(place)])
                    self._answer(200)
                case ["", "crash"]:
                    _start(members)
                    cluster.wait_leader().kill()
                    if len(members) == 1:
                        _start(members)
                    cluster.wait_leader()
                    self._answer(200)
                case ["", "start"]:
                    _start(members)
                    self._answer(200)
                case ["", "renew"]:
                    _renew(members)
                    self._answer(200)
                case _:
                    self._answer(404)

        def _answer(self, status: int) -> None:
            self.send_response(status)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            """Log nothing: the members' logs show what happened."""

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def _start(members: Sequence[Member]) -> None:
    for member in members:
        if not member.running:
            member.start()


def _stop(members: Sequence[Member], stopped: Member) -> None:
    stopped.stop()
    if len(members) == 1:
        stopped.start()


def _renew(members: Sequence[Member]) -> None:
    for member in members:
        if member.running:
            member.kill()
    for member in members:
        shutil.rmtree(member.data_dir)
        member.start(wait=False)
    for member in members:
        member.wait_ready()
