"""The life of a member: log messages, signals, restarts, purged files, connections and addresses."""

import json
import os
import signal
import socket
import subprocess
import threading
import urllib.error
import urllib.request
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import cast

import grpc
import psutil
import pytest

from kvorum.proto import rpc_pb2 as pb
from tests.conftest import StartMember
from tests.support import peers, process
from tests.support.client import Client, op_put
from tests.support.fixtures.members import Both
from tests.support.ports import OTHER_LOOPBACK, free_port
from tests.support.process import Member, Program
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

PROGRAMS = pytest.mark.parametrize(
    "program", [process.etcd(), process.kvorum()], ids=lambda program: program.name
)
Connect = Callable[[Member], Client]


def messages(member: Member, since: int = 0) -> list[str]:
    return [record["msg"] for record in member.log_records()[since:]]


def in_order(texts: Sequence[str], among: Sequence[str]) -> bool:
    rest = iter(among)
    return all(text in rest for text in texts)


# --- beginning and ending ---------------------------------------------------------------------------------

WAITED_FOR = (
    "starting etcd server",
    "set initial cluster version",
    "enabled capabilities for version",
    "published local member to cluster through raft",
    "ready to serve client requests",
    "serving client traffic insecurely; this is strongly discouraged!",
)


def test_messages_that_scripts_wait_for(both: Both) -> None:
    # The version is agreed on beside the start, so these lines come in any order, of both.
    wait_until(lambda: all(set(WAITED_FOR) <= set(messages(member)) for member in both))
    theirs, ours = ({record["msg"]: record for record in member.log_records()} for member in both)
    for member in both:
        assert in_order(WAITED_FOR[-2:], messages(member))
    for text in WAITED_FOR:
        assert ours[text]["level"] == theirs[text]["level"]
        assert theirs[text].keys() <= ours[text].keys(), text
    assert (
        ours[WAITED_FOR[3]]["local-member-attributes"] == f"{{Name:default ClientURLs:[{both.kvorum.url}]}}"
    )
    assert ours[WAITED_FOR[-1]]["address"] == both.kvorum.endpoint


RECOVERED = (
    "enabled capabilities for version",
    "recovered/added member from store",
    "set cluster version from store",
)


def test_messages_that_scripts_wait_for_after_a_restart(both: Both) -> None:
    for member in both:
        member.wait_log("set initial cluster version")
        member.stop()
        member.start()
        member.wait_log(RECOVERED[-1])
        assert in_order(RECOVERED, messages(member))


ENDING = ("received signal; shutting down", "closing etcd server", "closed etcd server")


@PROGRAMS
@pytest.mark.parametrize(("number", "name"), [(signal.SIGTERM, "terminated"), (signal.SIGINT, "interrupt")])
def test_signals_stop_a_member_cleanly(
    program: Program, number: signal.Signals, name: str, start_member: StartMember, connect: Connect
) -> None:
    member = start_member(program)
    connect(member).put(b"a", b"1")
    before = len(member.log_records())
    member.signal(number)
    assert member.wait_exit() == -number  # the parent sees the signal
    assert in_order(ENDING, messages(member, before))
    said = {record["msg"]: record for record in member.log_records()[before:]}
    assert said[ENDING[0]]["signal"] == name
    assert said[ENDING[1]]["data-dir"] == said[ENDING[2]]["data-dir"] == str(member.data_dir)
    assert said[ENDING[1]]["advertise-client-urls"] == [member.url]
    assert not [record for record in member.log_records() if record["level"] in ("error", "fatal", "panic")]
    member.start()
    assert connect(member).get(b"a") == b"1"


@PROGRAMS
def test_signals_without_a_meaning_change_nothing(
    program: Program, start_member: StartMember, connect: Connect
) -> None:
    member = start_member(program)
    for name in ("USR1", "USR2", "ALRM", "VTALRM", "PROF", "XCPU", "IO", "PWR", "RTMAX"):
        if hasattr(signal, f"SIG{name}"):  # macOS lacks the last two
            member.signal(signal.Signals[f"SIG{name}"])
    connect(member).put(b"a", b"1")


def test_a_member_serves_clients_while_systemd_is_busy(tmp_path: Path, connect: Connect) -> None:
    path = str(tmp_path / "notify")
    with (
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager,
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as other,
    ):
        manager.bind(path)
        other.setblocking(False)
        with suppress(BlockingIOError):
            while True:
                other.sendto(b"STATUS=x", path)
        with Member(process.kvorum(), tmp_path / "d", env={"NOTIFY_SOCKET": path}) as member:
            connect(member).put(b"a", b"1")
            while manager.recv(100) != b"READY=1":
                pass


def test_a_member_ends_while_a_name_server_does_not_answer(tmp_path: Path, connect: Connect) -> None:
    aliases = tmp_path / "aliases"  # the C library reads this file before it asks a name server
    os.mkfifo(aliases)
    with Member(process.kvorum(), tmp_path / "d", env={"HOSTALIASES": str(aliases)}) as member:
        connect(member).member_add("http://nowhere:2380", learner=True)
        with aliases.open("w"):  # this waits until the member looks for the name
            member.signal(signal.SIGTERM)
            assert member.wait_exit() == -signal.SIGTERM


def test_a_container_ends_while_a_name_server_does_not_answer(tmp_path: Path, connect: Connect) -> None:
    aliases = tmp_path / "aliases"
    os.mkfifo(aliases)
    program = Program("container", (*peers.container(), *process.kvorum().command))
    with Member(program, tmp_path / "d", env={"HOSTALIASES": str(aliases)}) as member:
        connect(member).member_add("http://nowhere:2380", learner=True)
        with aliases.open("w"):
            psutil.Process(member.pid).children()[0].terminate()
            assert member.wait_exit() == 0


def test_running_calls_are_answered_before_the_stop(start_member: StartMember, connect: Connect) -> None:
    member = start_member(process.kvorum(), failpoints="wal_before_fsync=sleep(1)@20*1")
    client = Client(member.endpoint, wait_for_ready=False)
    revisions: list[int] = []

    def write() -> None:
        while not revisions or member.running:
            try:
                revisions.append(client.put(b"a", b"%d" % len(revisions)).header.revision)
            except grpc.RpcError as error:
                refusal = cast("grpc.Call", error)
                assert refusal.code() is grpc.StatusCode.UNAVAILABLE
                return

    writing = threading.Thread(target=write)
    writing.start()
    member.wait_log("failpoint wal_before_fsync")
    acknowledged = len(revisions)
    member.signal(signal.SIGTERM)
    assert member.wait_exit() == -signal.SIGTERM
    writing.join()
    client.close()
    assert len(revisions) > acknowledged  # the call that waited for the disk was answered
    member.start()
    assert connect(member).range(b"a").kvs[0].mod_revision >= revisions[-1]


def what_it_is(client: Client) -> list[str]:
    """Return IDs, members, revision, keys and their hash. The term changes with each start."""
    answers = client.hash_kv(), client.member_list(), client.range(b"\0", b"\0")
    for answer in answers:
        answer.header.raft_term = 0
    return [str(answer) for answer in answers]


@pytest.mark.parametrize("how", ["stop", "kill"])
def test_a_restart_keeps_ids_members_and_keys(how: str, start_member: StartMember, connect: Connect) -> None:
    member = start_member(process.kvorum())
    client = connect(member)
    for number in range(50):
        client.put(b"%d" % (number % 7), b"%d" % number)
    client.delete(b"3")
    client.compact(20, physical=True)
    before = what_it_is(client)
    getattr(member, how)()
    member.start()
    client = connect(member)
    assert what_it_is(client) == before
    assert client.put(b"next", b"").header.revision == 53


@pytest.mark.slow
def test_snapshots_and_segments_are_purged(start_member: StartMember, connect: Connect) -> None:
    flags = ("--snapshot-count=50", "--max-wals=1", "--max-snapshots=2")
    member = start_member(process.kvorum(), flags=flags)
    client = connect(member)
    never = pb.Compare(key=b"never", version=1, target=pb.Compare.VERSION)
    filler = op_put(b"never", bytes(1 << 20))  # written to the log, but not to the database
    for number in range(140):
        client.txn([never], [filler], [op_put(b"%d" % number, b"x")])

    def is_purged() -> bool:
        for _ in range(10):  # no snapshot begins while one is saved, so their number varies
            client.put(b"small", b"")
        snaps = [*member.data_dir.glob("member/snap/*.snap")]
        segments = [*member.data_dir.glob("member/wal/*.wal")]
        said = messages(member)
        is_saved = said.count("triggering snapshot") == said.count("saved snapshot to disk") >= 4
        return is_saved and (len(snaps), len(segments)) == (2, 1)

    wait_until(is_purged)
    revision = client.range(b"x").header.revision
    member.stop()
    purged = {record["path"] for record in member.log_records() if record["msg"] == "purged"}
    assert sum(path.endswith(".wal") for path in purged) == 2
    assert not any(os.path.exists(path) for path in purged)
    member.start()
    client = connect(member)
    assert client.range(b"x").header.revision == revision
    assert client.range(b"\0", b"\0", count_only=True).count == 141


# --- connections ------------------------------------------------------------------------------------------


def test_two_hundred_connections_and_idle_ones(start_member: StartMember) -> None:
    member = start_member(process.kvorum())
    server = psutil.Process(member.pid)
    before = server.num_fds()
    with ExitStack() as stack:
        for _ in range(50):
            stack.enter_context(socket.create_connection(("127.0.0.1", member.client_port)))
        clients = [stack.enter_context(Client(member.endpoint)) for _ in range(200)]
        stubs = [
            client.channel.unary_unary(
                "/etcdserverpb.KV/Put",
                request_serializer=pb.PutRequest.SerializeToString,
                response_deserializer=pb.PutResponse.FromString,
            )
            for client in clients
        ]
        calls = [
            stub.future(pb.PutRequest(key=b"%d" % number), timeout=20, wait_for_ready=True)
            for number, stub in enumerate(stubs)
        ]
        revisions = {call.result().header.revision for call in calls}
        assert revisions == set(range(2, 202))
        assert len(server.net_connections("tcp")) > 250
        assert clients[0].range(b"\0", b"\0", count_only=True).count == 200
    wait_until(lambda: server.num_fds() <= before + 1)


# --- addresses --------------------------------------------------------------------------------------------


@PROGRAMS
def test_a_port_in_use(program: Program, tmp_path: Path) -> None:
    member = Member(program, tmp_path / "m.etcd")
    with socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        taken.bind(("127.0.0.1", member.client_port))
        taken.listen()
        member.start(wait=False)
        assert member.wait_exit() == 1
    last = member.log_records()[-1]
    assert (last["level"], last["msg"]) == ("fatal", "discovery failed")
    assert last["error"] == f"listen tcp {member.endpoint}: bind: address already in use"


def get(url: str) -> tuple[int, bytes]:
    try:
        with urllib.request.urlopen(url, timeout=10) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


@PROGRAMS
def test_every_kind_of_address(program: Program, tmp_path: Path) -> None:
    ports = [free_port() for _ in range(4)]
    urls = [
        f"http://127.0.0.1:{ports[0]}",
        f"http://127.0.0.1:{ports[1]}",
        f"http://{OTHER_LOOPBACK}:{ports[2]}",
        f"unix://localhost:{ports[3]}",
    ]
    member = Member(program, tmp_path / "m.etcd", flags=[f"--listen-client-urls={','.join(urls)}"])
    path = tmp_path / f"localhost:{ports[3]}"
    try:
        member.start()
        wait_until(path.exists)
        targets = [url.removeprefix("http://") for url in urls[:3]] + [f"unix:{path}"]
        for number, target in enumerate(targets):
            with Client(target) as client:
                assert client.put(b"k", b"v").header.revision == number + 2
        for url in urls[:3]:
            assert get(f"{url}/health")[0] == 200
        addresses = {
            record["address"]
            for record in member.log_records()
            if record["msg"].startswith("serving client traffic")
        }
        assert set(targets[:3]) <= addresses
        member.restart()  # the socket's old file doesn't prevent it
        with Client(f"unix:{path}") as client:
            assert client.get(b"k") == b"v"
    finally:
        member.close()


@PROGRAMS
def test_metrics_have_their_own_port(program: Program, start_member: StartMember) -> None:
    port = free_port()
    member = start_member(program, flags=[f"--listen-metrics-urls=http://127.0.0.1:{port}"])
    for url in (f"http://127.0.0.1:{port}", member.url):
        status, text = get(f"{url}/metrics")
        assert status == 200
        assert b"etcd_server_has_leader 1" in text
        status, text = get(f"{url}/health")
        assert (status, json.loads(text)["health"]) == (200, "true")
    assert get(f"{member.url}/version")[0] == 200
    assert get(f"http://127.0.0.1:{port}/version")[0] == 404
    # Scrapers must not be able to read keys.
    with Client(f"127.0.0.1:{port}", timeout_seconds=5, wait_for_ready=False) as client:
        with pytest.raises(grpc.RpcError) as refused:
            client.range(b"k")
        call = cast("grpc.Call", refused.value)
        assert call.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.UNIMPLEMENTED)


def test_a_second_signal_changes_nothing(start_member: StartMember, connect: Connect) -> None:
    member = start_member(process.kvorum(), failpoints="backend_before_commit=sleep(0.5)")
    connect(member).put(b"a", b"1")
    member.signal(signal.SIGTERM)
    member.wait_log("received signal")
    member.signal(signal.SIGINT)
    assert member.wait_exit() == -signal.SIGTERM
    assert messages(member).count("closed etcd server") == 1


@pytest.mark.long
def test_a_data_directory_that_the_user_may_not_enter_is_named_with_the_remedy(tmp_path: Path) -> None:
    """As after a restore by root without chown."""
    directory = tmp_path / "data"
    directory.mkdir(0)
    unprivileged = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []
    command = [*unprivileged, *process.kvorum().command, f"--data-dir={directory}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    directory.chmod(0o700)
    last = json.loads(done.stderr.splitlines()[-1])
    assert (done.returncode, last["msg"]) == (1, "cannot access data directory")
    assert (last["data-dir"], "chown" in last["advice"]) == (str(directory), True)


def test_another_error_of_the_data_directory_is_named_without_a_stack_trace(tmp_path: Path) -> None:
    command = [*process.kvorum().command, f"--data-dir={tmp_path / ('x' * 300)}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    last = json.loads(done.stderr.splitlines()[-1])
    assert (done.returncode, last["msg"]) == (1, "cannot access data directory")
    assert "name too long" in last["error"]
    assert not {"stacktrace", "advice"} & {*last}


def test_a_member_stops_cleanly_after_it_has_lost_the_permission_for_its_log(tmp_path: Path) -> None:
    unprivileged = ("setpriv", "--bounding-set=-all", "--inh-caps=-all") if os.geteuid() == 0 else ()
    program, logs = Program("kvorum", (*unprivileged, *process.kvorum().command)), tmp_path / "logs"
    with Member(program, tmp_path / "data", flags=[f"--wal-dir={logs / 'wal'}"]) as member:
        wait_until(lambda: any(logs.glob("wal/*.tmp")), "the spare segment")
        logs.chmod(0)
        status = member.stop()
        logs.chmod(0o700)
    assert status == -signal.SIGTERM
