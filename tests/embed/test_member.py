"""Members that a Python program embeds."""

import _thread
import asyncio
import gc
import logging
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from unittest import mock

import psutil
import pytest

from kvorum.client import Client, DeadlineExceededError, EtcdError, Put
from kvorum.config.flags import FlagError
from kvorum.embed import Cluster, LoopMember, Member, StartError
from kvorum.net.sockets import ListenError
from kvorum.runtime import failpoint
from kvorum.storage.mvcc.errors import BackendError
from tests.support.waiting import NEVER_SECONDS, wait_until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def shared() -> Iterator[Member]:
    with Member(name="shared") as member:
        yield member


def test_a_member_ends_with_its_block() -> None:
    with Member() as etcd:
        client = etcd.client()
        client.put("greeting", "hello")
        assert client.get("greeting")
        data = Path(etcd.data_dir)
        assert (data / "member").is_dir()
    assert client.closed
    assert not data.exists()
    assert not psutil.pid_exists(etcd.pid)
    with Client(etcd.endpoint, timeout=0.1) as late, pytest.raises(EtcdError, match="connection refused"):
        late.get("greeting")


def test_kept_data(tmp_path: Path) -> None:
    for found in (None, b"1"):
        with Member(data_dir=tmp_path / "kept") as etcd, etcd.client() as client:
            kv = client.get("a")
            assert (kv and kv.value) == found
            client.put("a", "1")


def test_threads_that_start_a_member_share_its_process() -> None:
    """Programs start a member when a thread first needs it."""
    etcd = Member()
    with ThreadPoolExecutor(4) as threads:
        assert [each.result() for each in [threads.submit(etcd.start) for _ in range(4)]] == [etcd] * 4
    with etcd.client() as client:
        client.put("a", "1")
    etcd.close()


def test_data_in_a_directory_that_a_flag_names_is_synced(tmp_path: Path) -> None:
    """Only temporary data need not reach the disk."""
    flags = {"data-dir": tmp_path / "kept"}
    with Member(flags) as etcd:
        assert etcd.data_dir == str(tmp_path / "kept")
        assert not any("unsafe-no-fsync" in argument for argument in etcd._command())

    async def run() -> None:
        async with LoopMember(flags) as etcd:
            assert etcd._member
            assert not etcd._member.config.unsafe_no_fsync

    asyncio.run(run())


def test_a_member_keeps_data_and_address_when_it_starts_again(shared: Member) -> None:
    with shared.client() as client:
        client.put("before", "1")
        before = shared.endpoints, shared.pid
        shared.kill()
        assert not shared.running
        shared.start()
        assert client.get("before")
        assert shared.endpoints == before[0]
        assert shared.pid != before[1]
        shared.restart()
        assert client.get("before")


def test_flags_as_keywords_and_as_a_mapping() -> None:
    flags = {"max-txn-ops": 2, "strict-reconfig-check": False}
    with (
        Member(flags, max_txn_ops=1) as etcd,
        etcd.client() as client,
        pytest.raises(EtcdError, match="too many operations"),
    ):
        client.txn(then=[Put("a", "1"), Put("b", "1")])


def test_a_member_that_cannot_start_says_why() -> None:
    with pytest.raises(StartError, match=r"status 1.*\n.*--heartbeat-interval must be >0"):
        Member(heartbeat_interval=0).start()


def test_a_member_that_does_not_start_again_says_why() -> None:
    """Its log must be complete, even if the program reads it more slowly than the member ends."""
    with Member(name="slow") as etcd:

        def wait_end(_: logging.LogRecord) -> bool:
            wait_until(lambda: not etcd.running)
            return True

        etcd.stop()
        etcd.set_failpoint("raftBeforeSave", "panic")
        logging.getLogger("kvorum.embed.slow").addFilter(wait_end)
        with pytest.raises(StartError, match=r"(?s)status 2.*panic: failpoint panic"):
            etcd.start()


@pytest.mark.parametrize(
    "failpoint",
    [("nowhere", "panic"), ("clock", "3"), ("beforeCommit", "nonsense")]
    + [("beforeCommit", f'return("a{character}b")') for character in ";\r\0"],
)
def test_invalid_failpoints_are_refused_in_every_state(shared: Member, failpoint: tuple[str, str]) -> None:
    """A member that is stopped or paused cannot refuse them itself. Later it would not start, or not heal."""
    for stop in (shared.stop, shared.pause):
        stop()
        with pytest.raises(ValueError, match=r"no (failpoint|terms)"):
            shared.set_failpoint(*failpoint)
        shared.heal()
    with pytest.raises(ValueError, match=r"no (failpoint|terms)"):
        shared.set_failpoint(*failpoint)


def test_threads_can_set_failpoints_at_the_same_time(shared: Member) -> None:
    terms = [f"sleep({number})" for number in range(100)]
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(partial(shared.set_failpoint, "raftBeforeSave"), terms))
    shared.heal()


def test_a_program_with_trio_is_told_what_to_use() -> None:
    member = Member()
    with pytest.raises(RuntimeError, match="with trio, use `with`"):
        member.__aenter__().send(None)
    member.close()


def test_a_program_with_gevent_is_told_what_to_use(monkeypatch: pytest.MonkeyPatch) -> None:
    """The member's output would block all its greenlets."""

    def start_new_thread() -> None:
        """Stand for the function of gevent, which has another module, too."""

    monkeypatch.setattr(_thread, "start_new_thread", start_new_thread)
    with pytest.raises(RuntimeError, match="run `kvorum --ephemeral`"), Member():
        pass


def test_the_log_is_in_logging(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.INFO, "kvorum.embed.logged"), Member(name="logged"):
        pass
    (ready,) = (each for each in caplog.records if each.message.startswith("serving client traffic"))
    assert ready.name == "kvorum.embed.logged"
    assert "address" in vars(ready)["fields"]


def test_a_slow_disk_and_a_pause(shared: Member) -> None:
    with shared.client() as client:
        shared.slow_disk(0.2)
        started = time.monotonic()
        client.put("slow", "1")
        assert time.monotonic() - started >= 0.2
        with pytest.raises(ValueError, match=r"no (failpoint|terms)"):
            shared.set_failpoint("nowhere", "panic")
        shared.pause()
        with pytest.raises(EtcdError):
            client.with_timeout(0.1).put("paused", "1")
        shared.heal()
        client.put("healed", "1")


@pytest.mark.parametrize("name", ["walBeforeSync", "beforeApplyOneEntryNormal"])
@pytest.mark.parametrize("is_changed", [False, True])
@pytest.mark.parametrize("length", ['"10m"', pytest.param("9" * 400, id="too long for a timer")])
def test_healing_ends_a_sleep_that_has_begun(
    shared: Member, name: str, is_changed: bool, length: str
) -> None:
    client = shared.client()
    shared.set_failpoint(name, f"sleep({length})")
    with pytest.raises(DeadlineExceededError):
        client.with_timeout(0.3).put("hangs", "")
    if is_changed:
        shared.set_failpoint(name, "sleep(1)")
    assert shared.running
    shared.heal()
    client.put("continues", "")


def test_healing_starts_a_member_that_a_failpoint_has_just_ended(shared: Member) -> None:
    """The client sees the end of its connection before the program has the exit status."""
    for _ in range(5):
        shared.set_failpoint("raftBeforeSave", "panic")
        with shared.client() as client, pytest.raises(EtcdError):
            client.put("crashes", "")
        shared.heal()
        with shared.client() as client:
            client.put("continues", "")


def test_the_client_ignores_a_frozen_clock(shared: Member) -> None:
    """freezegun gives some callers the real time, and others the frozen one."""
    program = f"""
import asyncio, itertools, queue, threading, time
time.monotonic, real = itertools.count(0, 1000).__next__, time.monotonic
from kvorum.client import Client
time.monotonic = real
with Client({shared.endpoint!r}) as client:
    client.put("frozen", "")
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)


def test_a_member_whose_disk_hangs_is_closed_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Member.stop, "__defaults__", (NEVER_SECONDS,))  # the timeout of a clean stop
    with Member() as member:
        member.slow_disk(NEVER_SECONDS)
        with pytest.raises(DeadlineExceededError):
            member.client().with_timeout(0.3).put("hangs", "")


def test_a_member_waits_for_the_end_of_the_last_one_in_its_directory(tmp_path: Path) -> None:
    """The member of a program that has crashed runs for another second."""
    with Member(data_dir=tmp_path) as old:
        old.client().put("kept", "1")
        ending = threading.Timer(0.7, old.kill)
        ending.start()
        with Member(data_dir=tmp_path) as new:
            assert new.client().get("kept") is not None
        ending.join()


def test_a_fork_keeps_no_lock_of_a_member_in_the_loop(tmp_path: Path) -> None:
    program = f"""
import asyncio, os
from kvorum.embed import LoopMember
async def main():
    ended, alive = os.pipe()
    async with LoopMember(data_dir={str(tmp_path)!r}):
        if not os.fork():
            os.close(alive)
            os.read(ended, 1)
            os._exit(0)
    async with LoopMember(data_dir={str(tmp_path)!r}):
        pass
asyncio.run(main())
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)


def test_a_lease_survives_a_step_of_the_clock(shared: Member, caplog: pytest.LogCaptureFixture) -> None:
    logged = caplog.at_level(logging.INFO, "kvorum.embed.shared")
    with logged, shared.client() as client, client.lease(30) as lease:
        shared.step_clock(-86400)
        shared.step_clock(2 * 86400)
        client.put("leased", "1", lease=lease)
        assert 0 < lease.remaining <= 30
        assert client.get("leased")
        shared.slow_disk(0.31)
        client.put("leased", "2")  # a slow request is logged
        wait_until(lambda: "request stats" in caplog.text, "another thread has read the line")
        shared.heal()
    (slow,) = (vars(each)["fields"] for each in caplog.records if each.message.startswith("request stats"))
    assert datetime.fromisoformat(slow["ts"]) > datetime.now(UTC) + timedelta(hours=23)


async def use(etcd: Member | LoopMember) -> None:
    async with etcd.async_client() as client:
        await client.put("a", "1")
        assert await client.get("a")


def test_asyncio() -> None:
    async def scenario() -> None:
        async with Member() as beside:
            await use(beside)
        async with LoopMember(name="inside") as inside:
            await use(inside)

    asyncio.run(scenario())


@pytest.mark.parametrize("keeps", [False, True])
def test_a_block_continues_with_a_member_that_runs(tmp_path: Path, *, keeps: bool) -> None:
    async def scenario() -> None:
        etcd = LoopMember(data_dir=tmp_path / "kept.etcd") if keeps else LoopMember()
        await etcd.start()
        async with etcd.async_client() as client:
            await client.put("before", "1")
        async with etcd, etcd.async_client() as client:
            assert await client.get("before")

    asyncio.run(scenario())


def test_concurrent_starts_in_the_loop_wait_for_the_member() -> None:
    async def scenario() -> None:
        with socket.create_server(("127.0.0.1", 0)) as other:
            etcd = LoopMember(listen_client_urls=f"http://127.0.0.1:{other.getsockname()[1]}")
            failures = await asyncio.gather(etcd.start(), etcd.start(), return_exceptions=True)
            assert [type(failure) for failure in failures] == [ListenError] * 2
        await asyncio.gather(etcd.start(), etcd.start())
        await use(etcd)
        await etcd.close()

    asyncio.run(scenario())


def test_a_member_in_the_loop_starts_once_there_is_room_for_its_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))

    async def scenario() -> None:
        etcd = LoopMember()
        with pytest.raises(FileNotFoundError):
            await etcd.start()
        (tmp_path / "missing").mkdir()
        async with etcd, etcd.async_client() as client:
            await client.put("a", "1")

    asyncio.run(scenario())


def test_a_member_in_the_loop_keeps_no_garbage_of_the_program(monkeypatch) -> None:
    monkeypatch.setattr("kvorum.runtime.garbage._owns_process", False)  # as without tests/conftest.py

    class Cycle:
        """An object that only the garbage collector frees."""

        def __init__(self) -> None:
            self.itself = self

    async def scenario() -> weakref.ref[Cycle]:
        cycle = Cycle()
        async with LoopMember():
            return weakref.ref(cycle)

    found = asyncio.run(scenario())
    gc.collect()
    assert found() is None


PROGRAM = """
import sys
from kvorum.embed import Member
member = Member().start()
print(member.pid, member.data_dir, flush=True)
sys.stdin.read()
"""


@pytest.mark.parametrize("end", [signal.SIGKILL, signal.SIGINT])
def test_a_member_ends_with_its_program(end: signal.Signals) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
    ) as program:
        assert program.stdout is not None
        pid, data = program.stdout.readline().split()
        assert os.path.isdir(data)
        program.send_signal(end)
    wait_until(lambda: not psutil.pid_exists(int(pid)) or None, "the member has ended")
    wait_until(lambda: not os.path.exists(os.path.dirname(data)) or None, "the data is removed")


NEVER_CLOSED = """
import asyncio, atexit, os
from kvorum.embed import LoopMember

async def main():
    etcd = LoopMember()
    await etcd.start()
    if not os.fork():
        atexit._run_exitfuncs()
        os._exit(0)
    os.wait()
    assert os.listdir(os.environ["TMPDIR"])

asyncio.run(main())
"""


def test_a_member_that_is_never_closed_leaves_no_directory(tmp_path: Path) -> None:
    """Child processes end before, and leave its data alone."""
    environment = os.environ | {"TMPDIR": str(tmp_path)}
    subprocess.run([sys.executable, "-c", NEVER_CLOSED], timeout=30, check=True, env=environment)
    assert list(tmp_path.iterdir()) == []


FORK = """
import os, sys
from kvorum.embed import Member

with Member() as etcd, etcd.client() as client:
    client.put("a", "1")
    child = os.fork()
    if not child:
        sys.exit()
    os.waitpid(child, 0)
    assert etcd.running
    etcd.restart()
    assert client.get("a").text == "1"
"""


FORK_OF_CLUSTER = """
import os, sys
from kvorum.embed import Cluster

with Cluster(1) as etcd, etcd.client() as client:
    child = os.fork()
    if not child:
        sys.exit()
    os.waitpid(child, 0)
    client.put("a", "1")
"""


@pytest.mark.slow
@pytest.mark.parametrize("program", [FORK, FORK_OF_CLUSTER], ids=["member", "cluster"])
def test_a_child_process_ends_without_the_member(program: str) -> None:
    """It leaves the block, and runs the functions of ``atexit``. The member and its data stay."""
    subprocess.run([sys.executable, "-c", program], timeout=30, check=True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("", "pool = multiprocessing.get_context('fork').Pool(1)"),
        ("sys.path.append(pathlib.Path('/nowhere'))", ""),
        ("signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM, signal.SIGCHLD])", ""),
        ("raise_descriptor_limit(); files = [open(os.devnull) for _ in range(1100)]", ""),
        (
            "import socket; socket.setdefaulttimeout(30)",
            "for _ in range(8): kvorum.embed.Member().start().close()",
        ),
        ("import tempfile; os.chdir(gone := tempfile.mkdtemp()); os.rmdir(gone)", ""),
    ],
    ids=[
        "a fork that lives on",
        "a path object",
        "blocked signals",
        "many open files",
        "a default timeout",
        "no directory",
    ],
)
def test_a_program_starts_and_ends_with(before: str, after: str) -> None:
    program = f"""
import multiprocessing.pool, os, pathlib, signal, sys
import kvorum
from kvorum.net.connection_limit import raise_descriptor_limit
{before}
with kvorum.embed.Member() as etcd:
    etcd.client().put("a", "1")
{after}
"""
    subprocess.run([sys.executable, "-c", program], timeout=15, check=True)


CACHED_IN_A_FORK = """
import os
from kvorum.embed import Member

with Member() as etcd, etcd.client().cached("config/") as config:
    if not os.fork():
        etcd.client().put("config/a", "1")
        os._exit(config.get("a") != "1")
    assert os.wait()[1] == 0
"""


def test_a_fork_reads_the_keys_of_an_inherited_mapping_again() -> None:
    subprocess.run([sys.executable, "-c", CACHED_IN_A_FORK], timeout=30, check=True)


INTERRUPTED = """
import os, signal, time
from kvorum.embed import Member

signal.signal(signal.SIGINT, signal.default_int_handler)
with Member() as etcd, etcd.client() as client:
    try:
        os.killpg(0, signal.SIGINT)
        time.sleep(10)
    except KeyboardInterrupt:
        time.sleep(0.5)
    client.put("last words", "1")
"""


def test_a_program_can_write_after_ctrl_c() -> None:
    """The terminal sends SIGINT to all processes of the program's group."""
    subprocess.run([sys.executable, "-c", INTERRUPTED], timeout=30, check=True, start_new_session=True)


def members() -> int:
    """Return the number of processes that those which this program has started have started."""
    return sum(len(process.children()) for process in psutil.Process().children())


async def cancel(etcd: Member | Cluster | LoopMember, *, late: bool) -> None:
    """Cancel a block during the start or later, again and again, as anyio does."""
    running = asyncio.Event()

    async def work() -> None:
        async with etcd:
            running.set()
            await asyncio.Event().wait()

    task = asyncio.create_task(work())
    await (running.wait() if late else asyncio.sleep(0.05))
    while not task.done():
        task.cancel()
        await asyncio.sleep(0)


@pytest.mark.usefixtures("shared")
@pytest.mark.parametrize("late", [False, True])
@pytest.mark.parametrize("make", [Member, partial(Cluster, 3)])
def test_a_cancelled_block_leaves_no_member(make: Callable[[], Member | Cluster], *, late: bool) -> None:
    before = members()
    asyncio.run(cancel(make(), late=late))
    assert members() == before


@pytest.mark.parametrize("late", [False, True])
def test_a_cancelled_block_stops_the_member_in_the_loop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, late: bool
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))

    async def run() -> None:
        before = asyncio.all_tasks()
        await cancel(LoopMember(), late=late)
        await asyncio.gather(*asyncio.all_tasks() - before, return_exceptions=True)

    asyncio.run(run())
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("turns", [1, 5, 20, None])
def test_the_member_in_the_loop_can_be_closed_by_two_tasks_at_any_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, turns: int | None
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))

    async def run() -> None:
        member = LoopMember()
        starting = asyncio.create_task(member.start())
        for _ in range(turns or 0):
            await asyncio.sleep(0)
        if turns is None:
            await starting
        async with asyncio.timeout(30):
            await asyncio.gather(member.close(), member.close())
            with pytest.raises(StartError) if turns == 1 else suppress(StartError):
                await starting
            assert os.listdir(tmp_path) == []
            async with member, member.async_client() as client:
                await client.put("again", "1")

    asyncio.run(run())


def test_a_cancelled_start_leaves_the_member_to_another_one() -> None:
    async def run() -> None:
        member = LoopMember()
        first, second = (asyncio.create_task(member.start()) for _ in range(2))
        await asyncio.sleep(0)
        second.cancel()
        await first
        async with member, member.async_client() as client:
            await client.put("a", "1")

    asyncio.run(run())


def test_the_member_in_the_loop_is_closed_when_its_cancelled_block_has_ended(tmp_path: Path) -> None:
    """The event loop may end right afterwards."""
    asyncio.run(cancel(LoopMember(data_dir=tmp_path), late=True))
    with Member(data_dir=tmp_path) as again:
        assert again.running


@pytest.mark.parametrize("make", [Member, LoopMember])
def test_a_block_ends_while_all_threads_of_the_loop_wait_for_its_client(
    make: Callable[[], Member | LoopMember],
) -> None:
    async def run() -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        async with make() as member:
            waiting = asyncio.ensure_future(asyncio.to_thread(member.client().queue("empty").get))
            await asyncio.sleep(0)
        with pytest.raises(EtcdError, match="closed"):
            await waiting

    asyncio.run(run())


def interrupt_start(after: float) -> None:
    """Interrupt a block with a member after some seconds."""
    etcd = Member()
    try:
        signal.setitimer(signal.ITIMER_REAL, after)
        with etcd:
            time.sleep(10)
        raise AssertionError("was not interrupted")
    except KeyboardInterrupt:
        if etcd._run is None:
            etcd.close()  # the block may not have begun


@pytest.mark.usefixtures("shared")
def test_a_start_that_is_interrupted_leaves_nothing() -> None:
    before = members()
    descriptors = psutil.Process().num_fds()
    former = signal.signal(signal.SIGALRM, signal.default_int_handler)
    try:
        for after in (0.0005, 0.001, 0.0015, 0.002, 0.003, 0.004, 0.005, 0.007, 0.01, 0.05):
            interrupt_start(after)
    finally:
        signal.signal(signal.SIGALRM, former)
    assert members() == before
    assert psutil.Process().num_fds() == descriptors


def test_an_invalid_flag_leaves_no_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with pytest.raises(FlagError):
        asyncio.run(LoopMember(no_such_flag=1).start())
    assert list(tmp_path.iterdir()) == []


def test_a_log_for_stdout_is_in_logging_too(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.INFO, "kvorum.embed.out"), Member(name="out", log_outputs="stdout"):
        pass
    assert "fsync is off" in caplog.text


IN_MEMORY = """
import sys
from kvorum.embed import Member

etcd = Member(in_memory=True).start()
etcd.client().put("colour", "green")
etcd.kill()
print(etcd.data_dir, etcd.start().client().get("colour").text, flush=True)
sys.stdin.read()
"""


def test_data_in_memory_is_small_and_ends_with_a_killed_program() -> None:
    """Containers have only 64 MB of shared memory by default, which is the size of one file of the log."""
    command = [sys.executable, "-c", IN_MEMORY]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:
        assert program.stdout is not None
        directory, colour = program.stdout.readline().split()
        assert colour == "green"
        assert directory.startswith("/dev/shm/")
        assert sum(512 * path.stat().st_blocks for path in Path(directory).rglob("*")) < 4 << 20
        program.kill()
    wait_until(lambda: not Path(directory).parent.exists(), "the data is removed")


def test_wrong_values_are_named() -> None:
    with pytest.raises(TypeError, match="quota_backend_bytes"):
        Member(quota_backend_bytes=None)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="initial_cluster_token"):
        Member(initial_cluster_token=b"ab")
    with closing(Member()) as member, pytest.raises(ValueError, match="-1 seconds"):
        member.slow_disk(-1)


def test_a_negative_pause_of_a_failpoint_does_not_end_the_member(shared: Member) -> None:
    shared.set_failpoint("walBeforeSync", "1*sleep(-1)")
    with shared.client() as client:
        client.put("negative", "1")


def test_kept_data_cannot_be_in_memory(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="cannot be combined"):
        Member(data_dir=tmp_path, in_memory=True)


def test_a_log_for_the_device_of_stdout_does_not_hide_the_address() -> None:
    with Member(log_outputs="/dev/stdout", log_level="info") as etcd:
        assert etcd.client().get("colour") is None


def test_a_port_above_the_highest_is_refused() -> None:
    with pytest.raises(StartError, match="listen tcp: address 99999: invalid port"):
        Member(listen_client_urls="http://127.0.0.1:99999").start()


def test_a_member_in_the_loop_that_fails_stops_and_applies_the_entry_later(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """A commit after the failure would mark the entry as applied. The other members would have its key."""

    def refuses_connections(url: str) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", int(url.rpartition(":")[2]))) != 0

    async def main() -> None:
        async with LoopMember(data_dir=tmp_path) as etcd, etcd.async_client() as client:
            failpoint.configure("beforeWritebackBuf=panic*1")
            with pytest.raises(EtcdError):
                await client.txn(then=[Put("key", "value")])
            assert isinstance(await etcd.failure(), failpoint.FailpointPanicError)
            await asyncio.to_thread(wait_until, partial(refuses_connections, etcd.endpoints[0]))
        async with LoopMember(data_dir=tmp_path) as etcd, etcd.async_client() as client:
            assert await client.get("key") is not None

    try:
        asyncio.run(main())
    finally:
        failpoint.configure("")
    assert "the member has failed" in caplog.text


@pytest.mark.parametrize("fails", ["the start of a thread", "the last commit"])
def test_a_member_in_the_loop_starts_again_after_a_failed_start_or_close(tmp_path: Path, fails: str) -> None:
    etcd = LoopMember(data_dir=tmp_path, backend_batch_interval="1h")  # so that only `close` commits
    start_thread = threading.Thread.start

    def without_wal_thread(thread: threading.Thread) -> None:
        if thread.name == "kvorum-wal":
            raise RuntimeError("can't start new thread")
        start_thread(thread)

    async def main() -> None:
        await etcd.start()
        if fails == "the last commit":
            failpoint.configure("backend_before_commit=eio")
            with pytest.raises(BackendError):
                await etcd.close()
            failpoint.configure("")
        else:
            await etcd.close()
            with (
                mock.patch.object(threading.Thread, "start", without_wal_thread),
                pytest.raises(RuntimeError),
            ):
                await etcd.start()
        async with etcd, etcd.async_client() as client:
            await client.put("key", "value")

    try:
        asyncio.run(main())
    finally:
        failpoint.configure("")
