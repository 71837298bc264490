"""Programs that fork after they have used a client. ``test_forks.py`` runs them in a process of their own.

Usage: forking.py uvloop|asyncio|gevent URL CA
"""

import sys

if sys.argv[1] == "gevent":
    from gevent import monkey

    monkey.patch_all()
elif sys.argv[1] == "asyncio":
    sys.modules["uvloop"] = None

import asyncio
import gc
import multiprocessing
import os
import signal
import socket
import subprocess
import threading
import time
import traceback
import warnings
from contextlib import ExitStack, suppress

from kvorum.client import EVERYTHING, AsyncClient, Client, Tls, prefix

KIND, URL, CA = sys.argv[1:]
warnings.filterwarnings("ignore", ".*use of fork.. may lead to deadlocks", DeprecationWarning)


def in_child(function, fork=os.fork):
    """Run a function in a child process. Return a function that waits for its success."""
    if not (child := fork()):
        try:
            signal.alarm(60)
            function()
            gc.collect()
            os._exit(0)
        except BaseException:
            traceback.print_exc()
            os._exit(1)
    return lambda: succeeds(child)


def succeeds(child):
    assert os.waitpid(child, 0)[1] == 0


def refusal(function):
    """Return the text of the RuntimeError that a function raises."""
    try:
        function()
    except RuntimeError as error:
        return str(error)
    raise AssertionError("no RuntimeError")


def until(condition):
    while not condition():
        time.sleep(0.01)


def connections(port=None):
    """Return the TCP connections of this process to the member, as the inodes of their sockets."""
    with open("/proc/net/tcp") as table:
        end = f":{port or int(URL.rpartition(':')[2]):04X}"
        to_member = {f"socket:[{row[9]}]" for row in map(str.split, table) if row[2].endswith(end)}
    files = set()
    for number in os.listdir("/proc/self/fd"):
        with suppress(OSError):
            files.add(os.readlink(f"/proc/self/fd/{number}"))
    return files & to_member


def the_child_has_connections_of_its_own(etcd):
    view, members, lock, lease = etcd.with_timeout(30), etcd.members, etcd.lock("idle"), etcd.lease(600)
    with lock:  # the second connection, for renewals, opens in the background
        until(lambda: etcd._inner._session.renewal_channel._endpoints[0].usable())
    parents = connections()
    assert len(parents) == 2

    def use():
        assert not connections()
        view.put("own", str(os.getpid()))
        assert etcd.get("own").text == str(os.getpid())
        assert len(members.list()) == 1
        with lock, lease:
            assert etcd.txn(when=[lock.held])
            assert not lease.lost
        assert connections()

    def use_and_fork():
        use()
        in_child(use)()
        etcd.get("own")
        etcd.close()

    in_child(use_and_fork)()
    in_child(lambda: in_child(use)())()
    with lock:
        assert connections() == parents


def the_child_leaves_the_parents_leases_alone(etcd):
    """It leaves all blocks without an exception, and ends as a program does, with all finalizers."""
    with ExitStack() as stack:
        lease = stack.enter_context(etcd.lease(600))
        lock = stack.enter_context(etcd.lock("held/lock", ttl=600))
        semaphore = stack.enter_context(etcd.semaphore("held/semaphore", 1, ttl=600))
        election = stack.enter_context(etcd.election("held/election", ttl=600))
        election.campaign("parent")
        registration = stack.enter_context(etcd.registry("held/web").register("parent", ttl=600))
        etcd.queue("held/queue").put("item")
        job = stack.enter_context(etcd.queue("held/queue").job(ttl=600))
        etcd.put("held/key", "", lease=lease)
        watch = stack.enter_context(etcd.watch("held/key"))
        holders = lease, lock, semaphore, election, registration, job
        keys, parents = list(etcd.range(prefix("held/"))), connections()
        if not (child := os.fork()):
            assert all(holder.lost for holder in holders)
            assert not election.is_leader
            for holder in lock, election, job:
                assert "parent process" in refusal(lambda: holder.held)  # noqa: B023
            assert "parent process" in refusal(lambda: lock.token)
            assert "parent process" in refusal(lambda: election.proclaim("child"))
            assert not lock.acquire(wait_seconds=0)
            assert not election.campaign("child", wait_seconds=0)
            assert not semaphore.acquire(wait_seconds=0)
            lease.wait_lost()
            stack.close()
            sys.exit()
        succeeds(child)
        assert list(etcd.range(prefix("held/"))) == keys
        assert not any(holder.lost for holder in holders)
        assert election.is_leader
        etcd.put("held/key", "later")
        assert next(watch).value == b"later"
        assert connections() == parents


def a_child_of_the_leaders_function_does_not_lead(etcd):
    election, semaphore = etcd.election("function", ttl=600), etcd.semaphore("places", 2, ttl=600)

    def child(leadership):
        assert leadership.lost
        assert not election.is_leader
        assert "parent process" in refusal(lambda: leadership.held)
        assert "parent process" in refusal(lambda: leadership.token)
        election.stop()
        with semaphore:
            assert not semaphore.lost
        assert etcd.count(prefix("places/")) == 1

    def lead(leadership):
        with semaphore:
            in_child(lambda: child(leadership))()
        return bool(etcd.txn(when=[leadership.held]))

    assert election.run_as_leader(lead)


def the_child_gets_a_lock_after_its_parent(etcd):
    lock = etcd.lock("turns", ttl=600)

    def take():
        with lock:
            assert lock.token > token
            assert not lock.lost

    with lock:
        token = lock.token
        wait = in_child(take)
        until(lambda: etcd.count(prefix("turns/")) == 2)
    wait()


def the_lock_of_a_dead_parent_expires(etcd):
    reader, writer = os.pipe()

    def parent():
        etcd.lock("dead", ttl=2).acquire()
        in_child(orphan)

    def orphan():
        with etcd.lock("dead"):
            os.write(writer, b"taken")

    in_child(parent)()
    os.close(writer)
    assert os.read(reader, 5) == b"taken"


def mappings_and_watches_continue(etcd):
    etcd.put("config/a", "old")
    registry = etcd.registry("instances")
    with etcd.cached("config/") as config, etcd.watch("config/a") as watch, registry.follow() as instances:
        changes = config.changes()
        next(changes)
        reader, writer = os.pipe()

        def follow():
            os.read(reader, 1)
            assert config["a"] == "new", "it has changed between the fork and the first read"
            assert next(watch).value == b"new"
            next(changes)
            etcd.put("config/a", "newer")
            next(changes)
            assert config["a"] == "newer"
            assert next(watch).value == b"newer"
            with registry.register("child"):
                until(instances.list)

        wait = in_child(follow)
        etcd.put("config/a", "new")
        os.write(writer, b".")
        wait()
        in_child(lambda: next(instances))()
        assert [next(watch).value, next(watch).value] == [b"new", b"newer"]
        assert config.wait()
        assert config["a"] == "newer"


def other_threads_are_inside_calls(etcd):
    stop = threading.Event()
    process = os.getpid()

    def write():
        while not stop.is_set() and os.getpid() == process:  # a green thread survives the fork
            etcd.put("busy/a", "x" * 1000)
            config.copy()

    def read():
        etcd.put("busy/b", str(os.getpid()))
        assert config.wait()
        assert config["b"] == str(os.getpid())

    with etcd.cached("busy/") as config:
        threads = [threading.Thread(target=write) for _ in range(2)]
        for thread in threads:
            thread.start()
        parents = connections()
        for _ in range(5):
            in_child(read)()
        stop.set()
        for thread in threads:
            thread.join()
        assert connections() == parents


def the_child_closes_a_connection_in_its_handshake(_):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        with Client([URL, f"https://127.0.0.1:{port}"], tls=Tls(ca=CA), timeout=60) as etcd:
            etcd.get("a")
            with silent.accept()[0]:
                in_child(lambda: os._exit(len(connections(port))))()


def other_ways_to_fork(etcd):
    etcd.put("ways", "1")
    parents = connections()

    def read():
        assert etcd.get("ways").text == "1"
        assert not connections() & parents

    subprocess.run(["true"], preexec_fn=os.getpid, check=True)
    process = multiprocessing.get_context("fork").Process(target=read)
    process.start()
    process.join()
    assert process.exitcode == 0
    assert etcd.get("ways")
    assert connections() == parents


def an_async_client_moves_to_the_loop_of_the_child(_):
    run = asyncio.run if KIND == "asyncio" else __import__("uvloop").run
    etcd = AsyncClient(URL, tls=Tls(ca=CA), timeout=60)

    async def use(config=None, lock=None):
        await etcd.put("async/a", str(os.getpid()))
        if config is not None:
            assert await config.wait()
            assert config["a"] == str(os.getpid())
            assert lock.lost
            await lock.__aexit__(None)
        await etcd.close()

    async def fork_in_the_loop():
        await etcd.get("a")
        parents = connections()
        async with etcd.cached("async/") as config, etcd.lock("async-lock", ttl=600) as lock:

            def child():
                assert "await mapping.wait()" in refusal(config.copy)
                run(use(config, lock))

            in_child(child)()
            assert await etcd.txn(when=[lock.held])
            assert connections() >= parents

    run(fork_in_the_loop())
    in_child(lambda: run(use()))()


PROGRAMS = [
    the_child_has_connections_of_its_own,
    the_child_leaves_the_parents_leases_alone,
    a_child_of_the_leaders_function_does_not_lead,
    the_child_gets_a_lock_after_its_parent,
    mappings_and_watches_continue,
    other_threads_are_inside_calls,
    other_ways_to_fork,
    the_lock_of_a_dead_parent_expires,
]
ONLY_WITH_THREADS = [
    the_child_closes_a_connection_in_its_handshake,
    an_async_client_moves_to_the_loop_of_the_child,
]
client = Client(URL, tls=Tls(ca=CA), timeout=60)
client.delete(EVERYTHING)
for program in PROGRAMS if KIND == "gevent" else [*PROGRAMS, *ONLY_WITH_THREADS]:
    os.write(1, f"{program.__name__}\n".encode())
    program(client)
