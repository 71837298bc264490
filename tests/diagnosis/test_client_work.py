"""The doctor reports the work that a member fails, and not the mistakes of clients or an election."""

import asyncio
import http.client
import json
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial

import grpc
import pytest

from kvorum.client import AsyncClient
from kvorum.config.settings import MIN_MEMORY_BUDGET_BYTES
from kvorum.diagnosis import inspect
from kvorum.diagnosis.doctor.client_work import why_unchecked, work_findings
from kvorum.diagnosis.metric_lines import MetricLines
from kvorum.diagnosis.shell import Shell
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.checkup_pb2 import FailedWork, VitalsResponse, WorkCounts
from tests.diagnosis.advice import at, wait_finding
from tests.diagnosis.test_doctor import member as facts_of
from tests.support import process
from tests.support.cluster import forming
from tests.support.process import Member
from tests.support.waiting import wait_until
from tests.system.faults.test_descriptors import watch_as_json
from tests.system.faults.test_disk import limited

KEY = {"key": "YQ=="}
SMALL = f"--memory-budget-bytes={MIN_MEMORY_BUDGET_BYTES}"


@pytest.mark.parametrize(
    ("seconds", "levels"),
    [
        ([(1, 2, 2)], []),
        ([(1, 10, 10_000)], []),
        ([(9, 1, 1), (19, 1, 1), (29, 1, 1)], ["action"]),
        ([(1, 5, 5), (5, 0, 100_000)], ["action"]),
        ([(20, 50, 50)], ["warning"]),
        ([(35, 50, 50)], []),
    ],
)
def test_the_share_and_the_age_of_failures_decide_the_level(seconds, levels):
    counts = [WorkCounts(age_seconds=age, failed=failed, total=total) for age, failed, total in seconds]
    vitals = VitalsResponse(failed_work=[FailedWork(kind="writes", seconds=counts)])
    assert [one.level for one in work_findings(facts_of(1, is_kvorum=True, report=vitals), Shell())] == levels


@pytest.mark.parametrize(
    ("method", "before", "after", "findings", "is_checked"),
    [("Put", 0, 0, 0, True), ("Put", 9, 9, 0, False), ("Put", 0, 9, 1, True), ("Watch", 0, 9, 0, True)],
)
def test_what_two_readings_of_etcds_metrics_prove(method, before, after, findings, is_checked):
    text = "etcd_server_has_leader 1\ngrpc_server_started_total 9\n"
    text += f'grpc_server_handled_total{{grpc_code="Unavailable",grpc_method="{method}"}} '
    one = facts_of(1, metrics=(MetricLines(f"{text}{before}"), MetricLines(f"{text}{after}")))
    assert (len(list(work_findings(one, Shell()))), not why_unchecked(one)) == (findings, is_checked)


def send(member, path, body=KEY, *, method="POST", seconds=60):
    """Return the status of an HTTP request, or 0 if the client gives up."""
    connection = http.client.HTTPConnection("127.0.0.1", member.client_port, timeout=seconds)
    with closing(connection), suppress(TimeoutError):
        connection.request(method, path, json.dumps(body))
        response = connection.getresponse()
        response.read()
        return response.status
    return 0


def failed_work(member):
    async def ask():
        async with AsyncClient(member.endpoint) as client:
            return {one.kind: one for one in (await inspect.vitals(client, None, 60)).failed_work}

    return asyncio.run(ask())


@pytest.mark.long
def test_mistakes_do_not_count_but_refusals_do_and_only_root_sees_the_client(tmp_path, doctor, kvorumctl):
    rules = tmp_path / "limits"
    rules.write_text("user batch requests=1")
    flags = [f"--rate-limits={rules}", "--bcrypt-cost=4"]
    with Member(process.kvorum(), tmp_path / "m", flags=flags) as member:
        assert send(member, "/v3/kv/range", KEY | {"revision": 99}) == 400
        assert send(member, "/v3/kv/put", KEY | {"lease": 1}) == 404
        assert send(member, "/v3/kv/put", KEY | {"value": "YWFh" * 750_000}) == 429
        assert send(member, "/v2/keys/none", method="GET") == 404
        assert send(member, "/v3/lock/lock", {"name": "bA=="}) == 200
        assert not send(member, "/v3/lock/lock", {"name": "bA=="}, seconds=1)
        assert not send(member, "/v3/watch", {"create_request": KEY}, seconds=0.5)
        assert not send(member, "/v2/keys/none?wait=true", method="GET", seconds=0.5)
        assert failed_work(member) == {}
        for words in ("user add root:p", "user add batch:p", "user add other:p", "auth enable"):
            assert kvorumctl(at(member), *words.split()).status == 0
        for _ in range(10):
            kvorumctl(at(member), "--user=batch:p", "put", "k", "v")
        finding = wait_finding(partial(doctor, at(member), "--user=root:p"), "requests", "refused writes")
        assert "batch at 127.0.0.1" in finding["evidence"]
        hidden = wait_finding(partial(doctor, at(member), "--user=other:p"), "requests")["evidence"]
        assert "batch" not in hidden
        assert "127.0.0.1" not in hidden


@pytest.mark.slow
def test_each_refusal_of_the_v2_api_counts(tmp_path):
    rules = tmp_path / "limits"
    rules.write_text("address * requests=1")
    with Member(process.kvorum(), tmp_path / "m", flags=[f"--rate-limits={rules}"]) as member:
        refused = [send(member, "/v2/keys/k", method="PUT") for _ in range(20)].count(429)
        assert sum(one.failed for one in failed_work(member)["v2 writes"].seconds) == refused > 0


@pytest.mark.slow
def test_logins_that_hang_or_that_clients_give_up(tmp_path, doctor, kvorumctl):
    with Member(process.kvorum(), tmp_path / "m", flags=["--bcrypt-cost=12"]) as member:
        for words in ("user add root:p", "auth enable"):
            assert kvorumctl(at(member), *words.split()).status == 0

        def ask():
            """Repeat the logins, because failures in the second of an election do not count."""
            with ThreadPoolExecutor(40) as threads:
                login = partial(send, member, "/v3/auth/authenticate", seconds=1.5)
                assert 0 in list(
                    threads.map(login, [{"name": "root", "password": f"{n}"} for n in range(40)])
                )
            return doctor(at(member), "--user=root:p")

        finding = wait_finding(ask, "requests", "logins")
        assert "given up by the client" in finding["evidence"]


@pytest.mark.slow
def test_a_leak_of_watches_is_reported_until_it_has_ended(tmp_path, doctor):
    request = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k" * 900)).SerializeToString()
    with Member(process.kvorum(), tmp_path / "m", flags=[SMALL]) as member:
        ask = partial(doctor, at(member))
        with grpc.insecure_channel(member.endpoint) as channel:
            responses = channel.stream_stream("/etcdserverpb.Watch/Watch")(iter([request] * 50_000))
            assert any(pb.WatchResponse.FromString(one).canceled for one in responses)
            finding = wait_finding(ask, "requests", "limit of watches")
            assert finding["level"] == "action"
            assert "holds the most is 127.0.0.1" in finding["evidence"]
        wait_until(lambda: not ask()["needs_action"])


@pytest.mark.slow
def test_a_leak_of_busy_connections(tmp_path, doctor):
    with Member(process.kvorum(), tmp_path / "m", flags=[SMALL]) as member, ExitStack() as leak:
        while "connections" not in failed_work(member):
            for _ in range(500):
                leak.enter_context(watch_as_json(member.client_port))
        finding = wait_finding(partial(doctor, at(member)), "requests", "closed connections")
        assert "holds the most is 127.0.0.1" in finding["evidence"]


@pytest.mark.slow
def test_a_leak_of_idle_connections_is_a_warning(tmp_path, doctor):
    with Member(limited("--files=300:300"), tmp_path / "m") as member, ExitStack() as leak:
        for _ in range(300):
            leak.enter_context(socket.create_connection(("127.0.0.1", member.client_port)))
        finding = wait_finding(partial(doctor, at(member)), "requests", "idle connections")
        assert finding["level"] == "warning"
        assert "holds the most is 127.0.0.1" in finding["evidence"]


@pytest.mark.slow
def test_a_connection_without_a_free_stream(tmp_path, doctor):
    member = Member(process.kvorum(), tmp_path / "m", flags=["--max-concurrent-streams=8"])
    with member, grpc.insecure_channel(member.endpoint) as channel:
        streams = [channel.stream_stream("/etcdserverpb.Watch/Watch")(iter(())) for _ in range(8)]
        finding = wait_finding(partial(doctor, at(member)), "requests", "limit of streams")
        assert "holds the most is 127.0.0.1" in finding["evidence"]
        assert all(one.is_active() for one in streams)


@pytest.mark.slow
def test_work_that_hangs_counts_until_an_election_explains_it(tmp_path):
    flags = ["--election-timeout=15000", "--heartbeat-interval=500"]
    with forming(tmp_path, [process.kvorum()] * 3, flags) as cluster, ThreadPoolExecutor() as threads:
        leader, follower = cluster.wait_leader(), cluster.followers()[0]
        assert send(follower, "/v3/lease/grant", {"ID": 1, "TTL": 600}) == 200
        leader.pause()
        assert not send(follower, "/v3/kv/range", seconds=1)
        threads.submit(send, follower, "/v3/kv/put", seconds=8)
        assert not send(follower, "/v3/lease/keepalive", {"ID": 1}, seconds=1)
        assert "still unanswered" in wait_until(lambda: failed_work(follower).get("writes")).how
        assert "given up" in failed_work(follower)["lease renewals"].how
        leader.resume()
        cluster.lead(follower)
        assert failed_work(follower) == {}


@pytest.mark.slow
@pytest.mark.parametrize("program", [process.kvorum, process.etcd37])
def test_restarts_and_an_election_under_load_are_no_finding(tmp_path, doctor, program):
    def load(member, path):
        while not done.wait(0.05):
            with suppress(OSError, http.client.HTTPException):
                send(member, path, seconds=2)

    done = threading.Event()
    with forming(tmp_path, [program()] * 3) as cluster, ThreadPoolExecutor(18) as threads, ExitStack() as end:
        end.callback(done.set)
        for member in cluster.members * 3:
            threads.submit(load, member, "/v3/kv/put")
            threads.submit(load, member, "/v3/kv/range")
        leader = cluster.wait_leader()
        leader.kill()
        cluster.wait_leader()
        leader.start()
        for member in cluster.members:
            member.restart()
            assert [one for one in doctor(at(member))["findings"] if one["check"] == "requests"] == []
