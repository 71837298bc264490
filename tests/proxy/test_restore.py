"""The v3 proxy in front of a cluster whose history is replaced."""

import queue
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import grpc

from kvorum.client import Client
from kvorum.proto import rpc_pb2 as pb
from kvorum.proxy.grpc.history import SeenHistory
from tests.proxy.support import WAIT_SECONDS, grpc_proxy
from tests.support.process import Member, kvorum


def test_a_revision_that_goes_back_ends_the_watches(tmp_path: Path) -> None:
    with (
        Member(kvorum(), tmp_path / "member") as member,
        grpc_proxy(kvorum(), tmp_path, member.endpoint) as address,
        Client(address, timeout=WAIT_SECONDS) as client,
        grpc.insecure_channel(address) as channel,
        ExitStack() as ends,
    ):

        def watch() -> Iterator[pb.WatchResponse]:
            """Unlike our client's watch, it requires no leader, so it outlives the member."""
            create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k"))
            requests = queue.SimpleQueue()
            requests.put(create.SerializeToString())
            ends.callback(requests.put, None)
            call = channel.stream_stream("/etcdserverpb.Watch/Watch", None, pb.WatchResponse.FromString)
            return call(iter(requests.get, None), timeout=WAIT_SECONDS)

        def replace() -> None:
            client.compact([client.put("other", "lost").revision for _ in range(5)][-1])
            assert client.get("other")
            member.kill()
            shutil.rmtree(member.data_dir)
            member.start()

        replace()
        responses = watch()
        assert next(responses).header.revision == 1
        assert not client.range("other", serializable=True)
        assert not client.range("other", serializable=True, revision=1)
        client.put("k", "new")
        assert next(responses).events[0].kv.value == b"new"
        replace()
        ended = next(responses)
        assert (ended.canceled, ended.compact_revision) == (True, 1)


def test_another_cluster_id_is_a_restore_but_a_lagging_member_is_not() -> None:
    history = SeenHistory()
    for cluster_id, revision, expected in ((1, 9, (0, 9)), (1, 5, (0, 9)), (0, 0, (0, 9)), (2, 12, (1, 12))):
        history.note(pb.ResponseHeader(cluster_id=cluster_id, revision=revision))
        assert (history.restores, history.revision) == expected
