"""Slow requests are logged with etcd's lines and fields, and counted."""

import time
from pathlib import Path

import grpc
import pytest

from tests.api.http.test_endpoints import ask
from tests.api.http.test_metrics import families
from tests.conftest import StartMember
from tests.member.test_gofail import ask as ask_gofail
from tests.support import process
from tests.support.client import Client, refusal_of_malformed_put
from tests.support.ports import free_port
from tests.support.process import Member
from tests.support.waiting import wait_until

APPLY = "apply request took too long"
STATS = "request stats"
FAILED = "failed to apply request"


def lines(member: Member, message: str) -> list[dict[str, object]]:
    return [record for record in member.log_records() if record["msg"] == message]


@pytest.mark.long
def test_a_write_that_blocks_the_member_is_logged_twice(tmp_path: Path) -> None:
    port = free_port()
    member = Member(process.kvorum(), tmp_path / "slow.etcd", env={"GOFAIL_HTTP": f"127.0.0.1:{port}"})
    try:
        member.start()
        with Client(member.endpoint) as client:
            began = time.monotonic()
            client.put(b"fast", b"secret")
            was_delayed = time.monotonic() - began >= 0.1  # by a busy machine
            assert ask_gofail(port, "PUT", "beforeWritebackBuf", "sleep(400)")[0] == 204
            client.put(b"slow", b"secret")
            assert ask_gofail(port, "DELETE", "beforeWritebackBuf")[0] == 204
        wait_until(lambda: '"slow"' in str(lines(member, STATS)), "the second line")
        assert was_delayed or '"fast"' not in str(lines(member, APPLY) + lines(member, STATS))
        (apply,) = (line for line in lines(member, APPLY) if '"slow"' in str(line))
        assert apply["expected-duration"] == "100ms"
        assert apply["prefix"] == ""
        assert str(apply["request"]).endswith('put:<key:"slow" value_size:6 >')
        assert str(apply["response"]).startswith("size:")
        (stats,) = (line for line in lines(member, STATS) if '"slow"' in str(line))
        assert stats["response type"] == "/etcdserverpb.KV/Put"
        assert stats["request content"] == 'key:"slow" value_size:6 '
        assert (stats["request count"], stats["request size"]) == (1, 14)
        page = families(ask(member.client_port, "/metrics")[2].decode())
        assert page["etcd_server_slow_apply_total"].samples[0].value == len(lines(member, APPLY))
        durations = {
            (s.name.rpartition("_")[2], s.labels["type"]): s.value
            for s in page["etcd_server_request_duration_seconds"].samples
            if "le" not in s.labels and s.labels["success"] == "true"
        }
        assert durations["count", "Put"] == 2
        assert 0.4 < durations["sum", "Put"] < time.monotonic() - began
    finally:
        member.close()


@pytest.mark.parametrize("serializable", [True, False])
def test_every_request_is_logged_if_no_time_is_allowed(tmp_path: Path, serializable: bool) -> None:
    flags = ["--warning-apply-duration=-1ns", "--experimental-warning-unary-request-duration=-1ns"]
    member = Member(process.kvorum(), tmp_path / "all.etcd", flags=flags)
    try:
        member.start()
        with Client(member.endpoint) as client:
            client.put(b"a", b"secret")
            client.range(b"a", serializable=serializable)
        member.wait_log("/etcdserverpb.KV/Range")
        assert refusal_of_malformed_put(member.endpoint) == grpc.StatusCode.INTERNAL
        (read,) = (line for line in lines(member, APPLY) if line["prefix"])
        assert read["prefix"] == "read-only range "
        assert str(read["response"]).startswith("range_response_count:1 size:")
        assert [line["response count"] for line in lines(member, STATS)] == [0, 1]
    finally:
        member.close()


@pytest.mark.long
def test_a_request_that_fails_is_logged_as_by_etcd(start_member: StartMember) -> None:
    found = []
    for program in (process.kvorum(), process.etcd37()):
        member = start_member(program)
        with (
            Client(member.endpoint) as client,
            pytest.raises(grpc.RpcError, match="requested lease not found"),
        ):
            client.put(b"k", b"secret", lease=77)
        member.wait_log(FAILED)
        (line,) = lines(member, FAILED)
        found.append({"level": line["level"], "response": line["response"]})
        found[-1]["request"] = str(line["request"]).partition("> ")[2]
        assert str(line["error"]).endswith("lease not found")
    assert found[0] == found[1]
    assert found[0]["request"] == 'put:<key:"k" value_size:6 lease:77 >'
