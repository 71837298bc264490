"""``slow`` names the true cause of a slow request, and ``history`` the true time of a revision or none."""

import json
import shutil
import socket
import time
import urllib.error
import urllib.request
from base64 import b64decode

import grpc
import pytest
from h2.connection import H2Connection

from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.timing_pb2 import RevisionTimesRequest, RevisionTimesResponse
from tests.member.test_gofail import ask as ask_gofail
from tests.support import process
from tests.support.client import Client, op_put, op_range
from tests.support.cluster import forming
from tests.support.ports import free_port
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def slow_request(kvorumctl, member, key):
    """Wait until the request for a key is listed."""

    def find():
        done = kvorumctl("--endpoints", member.endpoint, "slow", "--limit=0", "-w", "json")
        requests = json.loads(done.stdout)["requests"]
        return next((one for one in requests if b64decode(one["key"]) == key), None)

    found = wait_until(find)
    assert sum(found["steps"].values()) == pytest.approx(found["seconds"], abs=1e-5)
    return found


def spans(kvorumctl, member):
    done = kvorumctl("--endpoints", member.endpoint, "history", "k", "-w", "json")
    return [(one["earliest_ms"], one["latest_ms"]) for one in map(json.loads, done.stdout.splitlines())]


def own_span(member):
    """Return what one member knows of revision 2."""
    request = RevisionTimesRequest(revisions=[2]).SerializeToString()
    with grpc.insecure_channel(member.endpoint, [("grpc.use_local_subchannel_pool", 1)]) as channel:
        answer = channel.unary_unary("/kvorumpb.Timing/RevisionTimes")(request, timeout=10)
    (span,) = RevisionTimesResponse.FromString(answer).spans
    return span.earliest_ms, span.latest_ms


def timed_put(member, value):
    """Put a key, and return the times before and after that."""
    with Client(member.endpoint) as client:
        before = time.time_ns() // 1_000_000
        client.put(b"k", value)
        return before, time.time_ns() // 1_000_000


def contains(span, moments):
    return 0 < span[0] <= moments[1] and moments[0] <= span[1]


def ask_without_reading(connection, request):
    h2, body = H2Connection(), request.SerializeToString()
    h2.initiate_connection()
    head = {
        ":method": "POST",
        ":scheme": "http",
        ":path": "/etcdserverpb.KV/Range",
        ":authority": "localhost",
    }
    h2.send_headers(1, [*head.items(), ("content-type", "application/grpc")])
    h2.send_data(1, len(body).to_bytes(5, "big") + body, end_stream=True)
    connection.sendall(h2.data_to_send())


def test_slow_names_the_disk_the_apply_and_the_client(kvorumctl, tmp_path):
    port, flags = free_port(), ["--warning-apply-duration=20ms"]
    env = {"GOFAIL_HTTP": f"127.0.0.1:{port}"}
    with (
        Member(process.kvorum(), tmp_path / "m", flags=flags, env=env) as member,
        Client(member.endpoint) as client,
    ):
        for place, key, cause in (
            ("walBeforeSync", b"disk\x1b[2J", "disk"),
            ("beforeApplyOneEntryNormal", b"waits", "apply"),
            ("beforeWritebackBuf", b"blocks", "apply"),
        ):
            assert ask_gofail(port, "PUT", place, "sleep(300)")[0] == 204
            began = time.monotonic()
            client.txn(success=[op_put(key, b"secret" * 10_000)])
            seconds = time.monotonic() - began
            assert ask_gofail(port, "DELETE", place)[0] == 204
            found = slow_request(kvorumctl, member, key)
            assert (found["method"], found["cause"], found["result"]) == ("Txn", cause, "OK")
            assert 0.25 < found["steps"][cause] <= found["seconds"] <= seconds + 0.002
        assert ask_gofail(port, "PUT", "walBeforeSync", "1*sleep(300)")[0] == 204
        urllib.request.urlopen(f"{member.url}/v3/kv/put", b'{"key": "anNvbg=="}').close()
        assert slow_request(kvorumctl, member, b"json")["cause"] == "disk"

        with socket.create_connection(("127.0.0.1", member.client_port)) as connection:
            ask_without_reading(connection, pb.RangeRequest(key=b"a", range_end=b"z"))
            wait_until(lambda: slow_request(kvorumctl, member, b"a")["cause"] == "sending")
            found = slow_request(kvorumctl, member, b"a")
            assert (found["result"], found["address"]) == (
                "Unread",
                f"127.0.0.1:{connection.getsockname()[1]}",
            )

        for first in range(0, 1280, 128):
            client.txn(success=[op_put(b"n/%d" % (first + one), b"") for one in range(128)])
        # Only with an order does a member sort all keys before it applies the limit.
        by_value = {"sort_target": pb.RangeRequest.VALUE, "sort_order": pb.RangeRequest.DESCEND}
        client.txn(success=[op_range(b"n/", b"n0", limit=1, **by_value)] * 128)
        assert slow_request(kvorumctl, member, b"n/")["cause"] == "apply"

        text = kvorumctl("--endpoints", member.endpoint, "slow", "--limit=0").stdout.decode()
        assert '"disk\\x1b[2J"' in text
        traces = [one for one in member.log_records() if one["msg"].startswith("trace[")]
        (line,) = (one for one in traces if '"waits"' in one["detail"])
        assert line["msg"].endswith("] transaction")
        assert [step.split("'")[1] for step in line["steps"]] == list(found["steps"])
        assert "secret" not in text + str(traces)


def test_slow_lists_v2_requests_but_no_long_poll(kvorumctl, tmp_path):
    port = free_port()
    with Member(process.kvorum(), tmp_path / "m", env={"GOFAIL_HTTP": f"127.0.0.1:{port}"}) as member:
        keys = f"{member.url}/v2/keys"
        with urllib.request.urlopen(f"{keys}/jobs?wait=true&recursive=true") as poll:
            assert ask_gofail(port, "PUT", "walBeforeSync", "sleep(300)")[0] == 204
            urllib.request.urlopen(
                urllib.request.Request(f"{keys}/jobs/1", b"value=secret", method="PUT")
            ).close()
            assert b"secret" in poll.read()
        with pytest.raises(urllib.error.HTTPError) as missing:
            urllib.request.urlopen(urllib.request.Request(f"{keys}/none", method="DELETE"))
        missing.value.close()
        found = slow_request(kvorumctl, member, b"/jobs/1")
        assert (found["method"], found["cause"], found["result"]) == ("v2 PUT", "disk", "OK")
        assert found["address"].startswith("127.0.0.1:")
        assert slow_request(kvorumctl, member, b"/none")["result"] == "NotFound"
        text = kvorumctl("--endpoints", member.endpoint, "slow", "--limit=0").stdout.decode()
        assert "v2 GET" not in text
        traces = [one for one in member.log_records() if one["msg"].endswith("] v2 PUT")]
        assert '"/jobs/1"' in traces[0]["detail"]
        assert "secret" not in text + str(traces)


def test_a_lost_quorum_is_consensus_and_catching_up_gives_no_wrong_time(kvorumctl, tmp_path):
    with forming(tmp_path, [process.kvorum()] * 3) as cluster:
        leader = cluster.wait_leader()
        down, other = cluster.followers()
        down.stop()
        moments = timed_put(leader, b"1")
        span = wait_until(lambda: (one := own_span(leader))[1] < time.time() * 1000 - 100 and one)
        down.start()
        assert contains(span, moments)
        assert own_span(down)[0] <= span[1] < own_span(down)[1]
        assert spans(kvorumctl, down)[0][1] < own_span(down)[1]
        other.kill()
        down.pause()
        with cluster.fresh_client(leader, 0.3) as client:
            for ask in (lambda: client.put(b"write", b""), lambda: client.get(b"read")):
                with pytest.raises(grpc.RpcError):
                    ask()
        down.resume()
        found = json.loads(kvorumctl("--endpoints", leader.endpoint, "slow", "-w", "json").stdout)
        causes = {b64decode(one["key"]): one["cause"] for one in found["requests"]}
        assert (causes[b"write"], causes[b"read"]) == ("consensus", "consensus")
        assert [one["name"] for one in found["members"] if one["problem"]] == [other.name]


def test_times_outlast_a_kill_and_serve_revert_but_not_another_history(kvorumctl, tmp_path):
    with Member(process.kvorum(), tmp_path / "m") as member:
        file = tmp_path / "m" / "member" / "revision-times"
        size = wait_until(lambda: file.exists() and file.stat().st_size)
        moments = timed_put(member, b"old")
        wait_until(lambda: file.stat().st_size > size)
        (span,) = spans(kvorumctl, member)
        assert contains(span, moments)
        member.kill()
        member.start()
        moments = timed_put(member, b"new")
        member.restart()
        first, second = spans(kvorumctl, member)
        assert first == span
        assert contains(second, moments)
        when = kvorumctl("--endpoints", member.endpoint, "history", "k", "--times").stdout.split(b"\t")[1]
        assert when.startswith(b"20")
        then = time.strftime("%FT%T", time.gmtime(span[1] // 1000)) + f".{span[1] % 1000:03}Z"
        done = kvorumctl("--endpoints", member.endpoint, "revert", "k", "--to-time", then, "--yes")
        assert b"compared with revision 2." in done.stdout

        member.stop()
        foreign = file.read_bytes()
        shutil.rmtree(tmp_path / "m")
        member.start()  # it has the same IDs
        for _ in range(4):
            timed_put(member, b"other")
        member.stop()
        file.write_bytes(foreign)
        member.start()
        assert [earliest for earliest, _ in spans(kvorumctl, member)] == [0] * 4
