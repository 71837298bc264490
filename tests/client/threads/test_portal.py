"""The blocking client beside threads, signals, forks and the garbage collector."""

import asyncio
import gc
import os
import pickle
import signal
import socket
import subprocess
import sys
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from contextlib import closing
from types import FrameType

import pytest

from kvorum.client import AsyncClient, Client, EtcdError, Event, prefix
from kvorum.client.threads.portal import Portal, _Outcome
from tests.support.ports import free_port
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.mark.parametrize("_", range(5))
def test_closing_ends_the_calls_of_all_threads(member: Member, _: int) -> None:
    """None of them waits forever, and each gets an error that ``except Exception`` catches."""
    client = Client([member.endpoint, f"127.0.0.1:{free_port()}"])
    ends: list[BaseException] = []
    running = threading.Semaphore(0)

    def work() -> None:
        try:
            client.get("a")
            running.release()
            while True:
                client.get("a")
        except BaseException as error:
            ends.append(error)
            running.release()

    threads = [threading.Thread(target=work, daemon=True) for _ in range(4)]
    for thread in threads:
        thread.start()
    for _thread in threads:
        running.acquire()
    assert not ends
    client.close()
    for thread in threads:
        thread.join(5)
    assert [type(end) for end in ends] == [EtcdError] * 4
    assert {str(end) for end in ends} == {"the client was closed"}


def test_closing_twice_or_without_a_call(member: Member) -> None:
    Client(member.endpoint).close()
    with Client(member.endpoint) as client:
        client.get("a")
        client.close()
        with pytest.raises(EtcdError, match="the client was closed"):
            client.get("a")


def test_a_child_process_may_leave_the_block(member: Member) -> None:
    with Client(member.endpoint) as client:
        client.get("a")
        child = os.fork()
        if not child:
            try:
                client.close()
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0
        client.get("a")


def test_a_child_process_may_exit_inside_the_block_of_a_lock(client: Client) -> None:
    child = -1
    try:
        with client.lock("forked") as lock:
            child = os.fork()
            if not child:
                sys.exit()
            assert os.waitpid(child, 0)[1] == 0
            assert client.txn(when=[lock.held], then=[])
    finally:
        if not child:
            os._exit(0 if isinstance(sys.exception(), SystemExit) else 1)


def test_a_client_cannot_be_sent_to_another_process(client: Client) -> None:
    with pytest.raises(TypeError, match="create another one in each process"):
        pickle.dumps(client.lock("a"))


def test_the_garbage_collector_ends_an_iteration_in_any_thread(client: Client) -> None:
    for number in range(3):
        client.put(f"garbage/{number}", "")
    pages = client.pages(prefix("garbage/"), page_size=1)
    next(pages)
    cycle: list[object] = [pages]
    cycle.append(cycle)
    del pages, cycle
    collecting = threading.Thread(target=client._portal.call, args=(gc.collect,), daemon=True)
    collecting.start()
    collecting.join(10)
    assert not collecting.is_alive()


def test_the_garbage_collector_may_close_a_client_in_its_own_thread(member: Member) -> None:
    """A ``__del__`` runs in any thread. One that waits for its own thread would wait forever."""
    client = Client(member.endpoint)
    client.get("a")
    ends: list[BaseException] = []

    def collect() -> None:
        try:
            client.get("a")
        except RuntimeError as error:
            ends.append(error)
        client.close()

    before = threading.active_count()
    thread = threading.Thread(target=client._portal.call, args=(collect,), daemon=True)
    thread.start()
    thread.join(10)
    assert not thread.is_alive()
    assert "cannot wait" in str(ends[0])
    wait_until(lambda: threading.active_count() < before or None, "the client's thread has ended")


def test_a_client_that_was_never_closed_leaves_nothing(member: Member) -> None:
    """Programs forget to close clients, and each has a thread and connections."""
    with Client(member.endpoint) as first:  # uvloop keeps a pipe for the whole process after its first loop
        first.get("a")
    before = threading.active_count(), len(os.listdir("/proc/self/fd"))
    for _ in range(3):
        Client(member.endpoint).with_timeout(5).get("a")
    wait_until(lambda: (threading.active_count(), len(os.listdir("/proc/self/fd"))) <= before or None)


def test_a_finalizer_may_use_a_client_that_was_never_closed(member: Member) -> None:
    """The garbage collector calls ``__del__`` of each object in a cycle, and the client's may be first."""
    results: list[object] = []

    class Service:
        def __init__(self, client: Client) -> None:
            self.client = client
            self.cycle = self
            self.loop = client._portal.call(asyncio.get_running_loop)

        def __del__(self) -> None:
            turn = threading.Event()
            self.loop.call_soon_threadsafe(turn.set)
            results.append(turn.wait(10))
            results.append(self.client.delete("finalized").deleted)
            self.client.close()
            results.append("closed")

    client = Client(member.endpoint)
    client.put("finalized", "1")
    service = Service(client)
    del client, service
    gc.collect()
    assert results == [True, 1, "closed"]


def test_a_lease_outlives_the_variables_of_its_client(member: Member, client: Client) -> None:
    def register() -> tuple[asyncio.AbstractEventLoop, AsyncClient]:
        forgotten = Client(member.endpoint)
        lease = forgotten.lease(60)
        lease.grant()
        forgotten.put("forgotten", "1", lease=lease)
        return forgotten._portal.call(asyncio.get_running_loop), forgotten._inner

    loop, inner = register()
    for _ in range(2):  # in the first turn, the loop would notice that nothing refers to the client
        turn = threading.Event()
        loop.call_soon_threadsafe(turn.set)
        assert turn.wait(10)
    assert client.get("forgotten")
    asyncio.run_coroutine_threadsafe(inner.close(), loop).result()
    loop.call_soon_threadsafe(loop.stop)


def test_a_program_with_gevent_gets_the_loop_of_asyncio(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """gevent runs the client's thread in the main thread, which a loop of uvloop would block."""
    patched = type("socket", (socket.socket,), {"__module__": "gevent._socket3"})
    monkeypatch.setattr(socket, "socket", patched)
    with Client(member.endpoint) as client:
        assert client._portal.call(lambda: isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop))
        client.get("a")


AT_EXIT = """
import sys
from kvorum.client import Client

client = Client(sys.argv[1])

def work():
    with client.lock("exit"):
        yield

class Service:
    def __del__(self):
        client.close()

working = work()
next(working)
service = Service()
service.itself = service
"""


def test_the_interpreter_can_end_with_objects_that_use_a_client(member: Member) -> None:
    """It finalizes them when the client's thread has stopped."""
    ended = subprocess.run([sys.executable, "-c", AT_EXIT, member.endpoint], timeout=20, check=False)
    assert ended.returncode == 0


def test_failed_calls_leave_no_garbage(client: Client) -> None:
    """Cycles hold requests in memory until the garbage collector runs."""

    def fail() -> None:
        with pytest.raises(EtcdError):
            client.get("a", revision=1 << 60)

    fail()
    gc.collect()
    gc.disable()
    try:
        for _ in range(10):
            fail()
        assert gc.collect() < 10
    finally:
        gc.enable()


@pytest.fixture
def interruptible() -> Iterator[None]:
    """Let SIGINT raise KeyboardInterrupt. A shell starts background jobs with SIGINT ignored."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.usefixtures("interruptible")
def test_an_interruption_gives_up_the_place_in_a_line(client: Client, member: Member) -> None:
    """Otherwise the others would wait for it until its lease expires."""

    def interrupt() -> None:
        wait_until(lambda: client.count(prefix("interrupted/")) == 2, "the second client waits")
        os.kill(os.getpid(), signal.SIGINT)

    with client.lock("interrupted"):
        thread = threading.Thread(target=interrupt)
        thread.start()
        with pytest.raises(KeyboardInterrupt), Client(member.endpoint) as other, other.lock("interrupted"):
            pass
        thread.join()
        assert client.count(prefix("interrupted/")) == 1


@pytest.fixture
def signal_in_first_call() -> Iterator[None]:
    """Send SIGALRM to this thread when it starts another one, as the first call of a client does."""

    def profile(frame: FrameType, event: str, _: object) -> None:
        if event == "call" and frame.f_code is threading.Thread.start.__code__:
            sys.setprofile(None)
            signal.raise_signal(signal.SIGALRM)

    before = signal.getsignal(signal.SIGALRM)
    sys.setprofile(profile)
    yield
    sys.setprofile(None)
    signal.signal(signal.SIGALRM, before)


@pytest.mark.usefixtures("signal_in_first_call")
def test_a_signal_handler_may_make_the_first_call(member: Member) -> None:
    """The call that it has interrupted then uses the same event loop."""
    with Client(member.endpoint) as client:
        signal.signal(signal.SIGALRM, lambda *_: client.put("first", "1"))
        found = client.get("first")
        assert found
        assert found.text == "1"


@pytest.mark.usefixtures("signal_in_first_call")
def test_a_signal_handler_may_close_the_client_during_the_first_call(member: Member) -> None:
    client = Client(member.endpoint)
    signal.signal(signal.SIGALRM, lambda *_: client.close())
    with pytest.raises(EtcdError, match="the client was closed"):
        client.get("first")


@pytest.fixture
def timer() -> Iterator[None]:
    """Let SIGALRM raise KeyboardInterrupt, too."""
    before = signal.signal(signal.SIGALRM, signal.default_int_handler)
    yield
    signal.setitimer(signal.ITIMER_REAL, 0)
    signal.signal(signal.SIGALRM, before)


@pytest.mark.usefixtures("timer")
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # some hit callbacks
def test_an_interrupted_reader_misses_no_event(client: Client, member: Member) -> None:
    def write() -> None:
        with Client(member.endpoint) as writer:
            for number in range(400):
                writer.put("interrupted reader", str(number))

    def read() -> None:
        for event in events:
            seen.append(event)
            if len(seen) == 400:
                break

    seen: list[Event] = []
    interruptions = 0
    with client.watch("interrupted reader") as events:
        thread = threading.Thread(target=write)
        thread.start()
        while len(seen) < 400:
            try:
                signal.setitimer(signal.ITIMER_REAL, 0.002)
                read()
                signal.setitimer(signal.ITIMER_REAL, 0)
            except KeyboardInterrupt:
                interruptions += 1
        thread.join()
    assert [event.kv.text for event in seen] == [str(number) for number in range(400)]
    assert interruptions


def test_the_calling_thread_does_not_free_the_task() -> None:
    """That runs a callback of asyncio, in which Python would ignore Ctrl-C."""
    threads: list[str] = []

    async def call() -> None:
        weakref.finalize(asyncio.current_task(), lambda: threads.append(threading.current_thread().name))

    with closing(Portal()) as portal:
        outcome = _Outcome(call())
        outcome.start(portal.call(asyncio.get_running_loop))
        outcome.wait()
        portal.call(lambda: None)
        assert threads == ["kvorum-client"]


def test_a_late_interruption_has_undone_the_call_when_it_is_raised() -> None:
    """A handler of Ctrl-C may save the revision of a watch at once. The call has ended, but is not taken."""

    async def call() -> str:
        return "event"

    def undo(result: str) -> None:
        time.sleep(0.05)
        undone.append(result)

    undone: list[str] = []
    with closing(Portal()) as portal:
        outcome = _Outcome(call(), undo)
        outcome.start(portal.call(asyncio.get_running_loop))
        wait_until(lambda: not outcome._done.locked())
        outcome.cancel()
        assert undone == ["event"]


@pytest.mark.usefixtures("timer")
def test_an_interruption_does_not_prevent_a_release(client: Client, member: Member) -> None:
    """Otherwise the client would renew a lock without an owner."""
    begun = threading.Event()

    def delay() -> None:
        begun.set()
        time.sleep(0.3)

    lock = client.lock("released", ttl=60)
    lock.acquire()
    delaying = threading.Thread(target=client._portal.call, args=(delay,))
    delaying.start()
    begun.wait()
    signal.setitimer(signal.ITIMER_REAL, 0.1)
    with pytest.raises(KeyboardInterrupt):
        lock.release()
    delaying.join()
    with Client(member.endpoint) as other:
        assert other.lock("released").acquire(wait_seconds=5)


@pytest.mark.usefixtures("timer")
@pytest.mark.parametrize(
    "take",
    [
        lambda client: client.lock("late", ttl=60).acquire(),
        lambda client: client.semaphore("late", 1, ttl=60).acquire(),
        lambda client: client.election("late", ttl=60).campaign(""),
    ],
)
def test_an_interruption_that_comes_late_gives_a_lock_back(
    client: Client, member: Member, take: Callable[[Client], bool]
) -> None:
    """The handler of the signal takes so long that the client gets the lock meanwhile."""
    first = client.lock("late")
    first.acquire()

    def interrupt(*_: object) -> None:
        first.release()
        time.sleep(0.3)  # long enough for the other client
        raise KeyboardInterrupt

    def send() -> None:
        wait_until(lambda: client.count(prefix("late/")) == 2, "the second client waits")
        os.kill(os.getpid(), signal.SIGALRM)

    signal.signal(signal.SIGALRM, interrupt)
    sender = threading.Thread(target=send)
    sender.start()
    with Client(member.endpoint) as other:
        with pytest.raises(KeyboardInterrupt):
            take(other)
        assert other.count(prefix("late/")) == 0, "it is given back before the program can close the client"
        sender.join()


def test_a_program_with_gevent_and_an_event_loop_is_told_to_use_async_client(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With gevent, the client's loop would have to share a thread with that of the program."""

    async def beside_another_loop() -> None:
        with pytest.raises(RuntimeError, match="use AsyncClient"):
            client.get("a")

    monkeypatch.setattr("_thread.start_new_thread", lambda: None)  # that of gevent has another module, too
    asyncio.run(beside_another_loop())
