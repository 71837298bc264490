"""Several clients in a program under gevent, which runs all their event loops in one thread."""

import os
import subprocess
import sys

import pytest

from tests.support import peers
from tests.support.process import Member

PROGRAM = """
from gevent import monkey; monkey.patch_all()
import asyncio, gevent, os, sys, warnings
from kvorum import etcd3
from kvorum.client import Client, prefix

port = sys.argv[1]
first, second = (etcd3.client("localhost", port) for _ in range(2))
first.put("colour", "green")
events, cancel = second.watch("colour")

def request(number):
    with etcd3.client("localhost", port) as old, Client(f"localhost:{port}", timeout=60) as new:
        with new.lock("lock", ttl=60):
            old.put(f"requests/{number}", "x")
            return len(list(new.scan(prefix("requests/"))))

requests = [gevent.spawn(request, number) for number in range(8)]
assert sorted(one.get() for one in requests) == list(range(1, 9))

warnings.simplefilter("ignore", DeprecationWarning)
if not (child := os.fork()):
    os._exit(first.get("colour")[0] != second.get("colour")[0])
assert os.waitpid(child, 0)[1] == 0

async def use_second():
    try:
        second.get("colour")
    except RuntimeError as error:
        return str(error)

assert "own thread" in first.channel.portal.run(use_second())  # as a finalizer or a log handler would
assert "AsyncClient" in asyncio.run(use_second())

first.close()
second.put("colour", "blue")
print(next(events).value)
"""

SWITCHES = """
from gevent import monkey; monkey.patch_all()
import asyncio, gevent, greenlet, sys
from kvorum.client import Client

seen, traced = set(), []
greenlet.settrace(tracer := lambda event, switch: traced.append(switch[0]))

def look():
    while True:
        seen.add((asyncio._get_running_loop(), *sys.get_asyncgen_hooks()))
        gevent.sleep(0.0005)

def switch():  # as a log handler or an exporter of spans does
    loop = asyncio.get_running_loop()
    traced.clear()
    gevent.sleep(0.01)
    return asyncio.get_running_loop() is loop and gevent.getcurrent() in traced

def request():
    with Client(f"localhost:{sys.argv[1]}", timeout=60) as etcd:
        etcd.get("a")
        assert etcd._portal.call(switch)

gevent.spawn(look)
gevent.joinall([gevent.spawn(request) for _ in range(4)], raise_error=True)
print(seen, greenlet.gettrace() is tracer)
"""

TIMEOUTS = """
from gevent import monkey; monkey.patch_all()
import gc, gevent, greenlet, itertools, sys
from kvorum.client import Client
from tests.client.recipes.test_interruptions import BLOCKS, check_item, holds_nothing, is_closed
from tests.support.waiting import wait_until

def time_out_at(point, function):
    # Each switch of any greenlet counts, so the timeout also comes in the middle of a call.
    def trace(*_):
        nonlocal point
        point -= 1
        if point == -1:
            gevent.get_hub().loop.run_callback(expire)

    def expire():
        if is_running:
            thrown.append(gevent.Timeout())
            caller.throw(thrown[0])

    caller, thrown, is_running = gevent.getcurrent(), [], True
    tracers[:] = [trace]
    try:
        function()
        assert not thrown, "the timeout was swallowed"
    except gevent.Timeout as error:
        return error
    finally:
        is_running = False

def block(name):
    with BLOCKS[name](etcd) as recipe:
        recipe.campaign("") if name == "election" else gevent.sleep(0)
        entered.append(recipe)

tasks = {name: lambda name=name: block(name) for name in BLOCKS} | {
    "get": lambda: entered.append(etcd.queue("work").get()),
    "leader": lambda: BLOCKS["election"](etcd).run_as_leader(lambda leadership: leadership.wait(0.001)),
    "transaction": lambda: etcd.transact(lambda txn: txn.put_json("a", txn.get_json("a", 0) + 1)),
    "barrier": lambda: ((barrier := etcd.barrier("b")).hold(), barrier.release(), barrier.wait()),
    "callback": lambda: etcd.on_change("a", id).cancel(),
}
tracers, entered, kept = [], [], []
greenlet.settrace(lambda *_: [trace() for trace in tracers])
gc.disable()
other = Client(f"127.0.0.1:{sys.argv[1]}", timeout=60)
other.queue("work").put("1")
for name, task in tasks.items():
    for point in itertools.count():
        with Client(f"127.0.0.1:{sys.argv[1]}", timeout=60) as etcd:
            kept.append(time_out_at(point, task))
            wait_until(lambda: holds_nothing(etcd._inner, other), f"the release of {name} at {point}")
            wait_until(lambda: all(map(is_closed, entered)), f"the end of {name} at {point}")
            check_item(other, entered)
            etcd.get("a")
        if kept[-1] is None:
            assert point > 1, name
            break
print("nothing is held")
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "output"),
    [
        pytest.param(PROGRAM, "b'blue'", id="clients work and close independently"),
        pytest.param(SWITCHES, "{(None, None, None)} True", id="no greenlet sees the loop"),
        pytest.param(TIMEOUTS, "nothing is held", id="a timeout at each switch leaks nothing"),
    ],
)
def test_under_gevent(kvorum: Member, program: str, output: str) -> None:
    command = [sys.executable, "-c", program, str(kvorum.client_port)]
    environment = peers.with_frameworks(os.environ)
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
    assert (done.stderr, done.stdout) == ("", f"{output}\n")
