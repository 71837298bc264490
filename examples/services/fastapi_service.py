"""A FastAPI service with live configuration, and a job that runs in only one of its processes.

pip install /path/to/kvorum fastapi uvicorn
ETCDCTL_ENDPOINTS=localhost:2379 uvicorn fastapi_service:app
kvorumctl put config/greeting Hej
"""

import asyncio
import logging
import os
import time
from contextlib import asynccontextmanager, suppress

from fastapi import FastAPI, Request

from kvorum.client import AsyncClient, from_environment

logging.basicConfig(level=logging.INFO, format="%(asctime)s [%(process)d] %(levelname)s %(message)s")
log = logging.getLogger(__name__)


async def report(txn):
    txn.put("reports/fastapi", f"{os.getpid()} {time.time()}")


async def write_reports(etcd, election):
    """Only the leader runs this. It is cancelled as soon as the leadership is in doubt.

    After an exception, the client logs it, resigns and campaigns again.
    """
    log.info("the job starts")
    try:
        while True:
            # With `held`, the write fails if this process was paused and another one leads by now.
            await etcd.transact(report, when=[election.held])
            await asyncio.sleep(1)
    finally:
        log.info("the job stops")


@asynccontextmanager
async def lifespan(app):
    # Each start has its own client, because a test suite starts the application again in another event loop.
    async with AsyncClient(**from_environment()) as etcd, etcd.cached("config/") as config:
        election = etcd.election("elections/fastapi")
        job = asyncio.create_task(election.run_as_leader(lambda: write_reports(etcd, election)))
        try:
            yield {"config": config, "election": election}
        finally:
            job.cancel()  # the process resigns, so that another one takes over at once
            with suppress(asyncio.CancelledError):
                await job


app = FastAPI(lifespan=lifespan)


@app.get("/")
async def greet(request: Request):
    # The configuration is read from memory, so this also works while the cluster is down.
    greeting = request.state.config.get("greeting", "Hello")
    return {"greeting": greeting, "process": os.getpid(), "leader": request.state.election.is_leader}
