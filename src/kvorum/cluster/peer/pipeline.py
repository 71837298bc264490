"""Sends single messages by POST, to peers without a stream and to remotes.

A few requests run at once, and further messages wait in a bounded queue. A message is encoded just before it
is sent. Source of behaviour: etcd ``rafthttp/pipeline.go``.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from time import perf_counter
from typing import Final, final

from kvorum.cluster.peer.headers import CLUSTER_ID_MISMATCH, INCOMPATIBLE_VERSION, PROTOBUF_CONTENT
from kvorum.cluster.peer.peer_context import Link, MemberRemovedError
from kvorum.net.http1.client import ClientResponse
from kvorum.net.http1.client_connection import NotSentError, RequestError
from kvorum.raft.codec import encode_message
from kvorum.raft.types import MSG_APP, MSG_PROP, MSG_READ_INDEX, Message
from kvorum.telemetry.logging import hex_id

PEER_PIPELINE_QUEUE: Final = 64
"""Messages queued for POSTs to a peer without streams (etcd ``pipeline.go``: ``pipelineBufSize``)."""
PEER_PIPELINE_CONNECTIONS: Final = 4
"""Concurrent POSTs to one peer (etcd ``pipeline.go``: ``connPerPipeline``)."""
PEER_POST_SECONDS: Final = 10.0
"""Longest time without progress of such a POST (etcd: only TCP's timeout, so a worker would hang with its
peer)."""

RAFT_PATH: Final = "/raft"
SOURCE: Final = "pipeline"
_AT_MOST_ONCE: Final = (MSG_PROP, MSG_READ_INDEX)
"""Raft accepts all other messages twice. A proposal would become two entries. A repeated ReadIndex request
can make a leader of etcd answer stale reads (``server/reads/linearizable.py``)."""


@final
class Pipeline:
    """Messages to one peer that are sent by POST.

    Invariant: ``_queue`` is empty unless PEER_PIPELINE_CONNECTIONS tasks are running.
    """

    def __init__(self, link: Link, posted: Callable[[Message, bool], None]) -> None:
        """``posted`` is called after each POST, with its message and whether it has succeeded."""
        self._link: Final = link
        self._posted: Final = posted
        self._headers: Final = (PROTOBUF_CONTENT, *link.identity.headers)
        self._queue: Final[deque[Message]] = deque()
        self._tasks: Final[dict[asyncio.Task[None], None]] = {}
        self._stopped = False
        link.log.info("started HTTP pipelining with remote peer", link.fields)

    def push(self, message: Message) -> bool:
        """Queue a message. Returns False if the queue is full."""
        if self._stopped or len(self._queue) >= PEER_PIPELINE_QUEUE:
            return False
        self._queue.append(message)
        # A task that has ended stays in ``_tasks`` until the next turn of the loop.
        if sum(not task.done() for task in self._tasks) < PEER_PIPELINE_CONNECTIONS:
            task = self._link.tasks.spawn(self._work())
            self._tasks[task] = None
            task.add_done_callback(self._tasks.pop)
        return True

    def stop(self) -> None:
        """Drop the queued messages and cancel the running requests."""
        self._stopped = True
        for message in self._queue:
            self._link.member.not_sent(message)
        self._queue.clear()
        for task in self._tasks:
            task.cancel()
        self._link.log.info("stopped HTTP pipelining with remote peer", self._link.fields)

    async def _work(self) -> None:
        link = self._link
        while self._queue:
            message = self._queue.popleft()
            data = encode_message(message)
            url = link.picker.pick()
            began = perf_counter()
            try:
                response = await link.posts.request(
                    "POST",
                    url,
                    RAFT_PATH,
                    body=data,
                    headers=self._headers,
                    timeout_seconds=PEER_POST_SECONDS,
                    repeatable=message.type not in _AT_MOST_ONCE,
                    is_transfer=True,
                )
                check_post(link, response, f"{url}{RAFT_PATH}")
            except (OSError, MemberRemovedError) as error:
                link.post_failed(url, "write", SOURCE, error)
                self._posted(message, False)
                if isinstance(error, NotSentError):
                    link.member.not_sent(message)
                if message.type == MSG_APP:
                    link.metrics.followers[link.name].failed += 1
            else:
                link.status.activate()
                link.metrics.sent_bytes[link.name] += len(data)
                if message.type == MSG_APP:
                    link.metrics.followers[link.name].succeeded(1, perf_counter() - began)
                self._posted(message, True)


def check_post(link: Link, response: ClientResponse, url: str) -> None:
    """Raise RequestError or MemberRemovedError if a POST was refused (etcd: checkPostResponse)."""
    status = response.status
    if status == 204:
        return
    text = response.body[:1000].decode("utf-8", "replace").removesuffix("\n")
    if status == 403 and link.identity.is_cluster(response.header("x-etcd-cluster-id")):
        raise MemberRemovedError
    if status != 412:
        raise RequestError(f'unexpected http status {status} while posting to "{url}"')
    if text == INCOMPATIBLE_VERSION:
        link.log.error("request sent was ignored by peer", {"remote-peer-id": link.name})
    elif text == CLUSTER_ID_MISMATCH:
        link.log.error(
            "request sent was ignored due to cluster ID mismatch",
            {
                "remote-peer-id": link.name,
                "remote-peer-cluster-id": response.header("x-etcd-cluster-id"),
                "local-member-cluster-id": hex_id(link.identity.cluster_id),
            },
        )
    else:
        text = f'unhandled error "{text}" when precondition failed'
    raise RequestError(text)
