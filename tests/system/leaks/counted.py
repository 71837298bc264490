"""Runs a member that answers questions about itself, one for each line, on the port KVORUM_TEST_PROBE."""

import asyncio
import gc
import json
import os
import socket
import sys
import threading
from collections import deque
from functools import cache

from kvorum.base import limits
from kvorum.features.locks import limits as lock_limits
from kvorum.main import main
from kvorum.net.grpc.methods import MethodTable
from kvorum.net.http1.router import Router
from kvorum.server.snapshots.local import Snapshots


@cache
def instances(kind):
    """Return the objects of a class that existed at the first call."""
    gc.unfreeze()
    found = [one for one in gc.get_objects() if issubclass(type(one), kind)]
    gc.freeze()  # so that later collections are short
    return found


async def blocks():
    """Count the allocated blocks, without the Raft log and other bounded containers, which fill slowly."""
    (snapshots,) = instances(Snapshots)
    snapshots.drop_log(applied := snapshots._store.applied.index)
    snapshots.after_apply(applied)
    while snapshots._saving:  # noqa: ASYNC110 - no event announces the end
        await asyncio.sleep(0.001)
    for records in instances(deque):
        while records.maxlen and len(records) > 1:
            records.popleft()
    for function in instances(type(instances)):
        if (function.cache_parameters()["maxsize"] or 0) > 100:
            function.cache_clear()
    # This cache keeps the strings with which C code has looked up attributes.
    (getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache)()
    gc.collect()
    return sys.getallocatedblocks()


async def registered():
    methods = [("gRPC", path) for table in instances(MethodTable) for path in table.paths]
    return methods + [route for router in instances(Router) for route in router.routes]


def answer(listener):
    questions = {question.__name__: question for question in (blocks, registered)}
    with listener.accept()[0].makefile("rw") as stream:
        (loop,) = (loop for loop in instances(asyncio.AbstractEventLoop) if loop.is_running())
        for line in stream:
            result = asyncio.run_coroutine_threadsafe(questions[line.strip()](), loop).result()
            stream.write(json.dumps(result) + "\n")
            stream.flush()


if __name__ == "__main__":
    # These caches would need thousands of requests to fill.
    limits.PEER_ENTRY_FRAMES_BYTES = limits.V2_HISTORY_EVENTS = lock_limits.TRACKED_LOCK_KEYS = 4
    probe = socket.create_server(("127.0.0.1", int(os.environ["KVORUM_TEST_PROBE"])))
    threading.Thread(target=answer, args=(probe,), daemon=True).start()
    sys.exit(main())
