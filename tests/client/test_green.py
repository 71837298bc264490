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


@pytest.mark.slow
def test_clients_work_and_close_independently_under_gevent(kvorum: Member) -> None:
    command = [sys.executable, "-c", PROGRAM, str(kvorum.client_port)]
    environment = peers.with_frameworks(os.environ)
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
    assert (done.stderr, done.stdout) == ("", "b'blue'\n")
