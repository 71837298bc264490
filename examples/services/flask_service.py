"""A Flask service with live configuration, and a job that runs in only one of gunicorn's workers.

pip install /path/to/kvorum flask gunicorn
ETCDCTL_ENDPOINTS=localhost:2379 gunicorn --preload --workers 3 flask_service:app
kvorumctl put config/greeting Hej

Run it in this directory, where gunicorn finds gunicorn.conf.py.
"""

import logging
import os
import threading
import time

from flask import Flask

from kvorum.client import Client, EtcdError, from_environment

logging.basicConfig(level=logging.INFO, format="%(asctime)s [%(process)d] %(levelname)s %(message)s")
log = logging.getLogger(__name__)

# With --preload, this runs once, before the fork. Each worker then connects and follows the keys by itself.
etcd = Client(**from_environment())
config = etcd.cached("config/").open()
election = etcd.election("elections/flask")

app = Flask(__name__)


def report(txn):
    txn.put("reports/flask", f"{os.getpid()} {time.time()}")


def write_reports(leadership):
    """Only the leader runs this. Once the leadership is lost, it has 2 s (a fifth of the TTL) to return."""
    log.info("the job starts")
    while not leadership.lost:
        try:
            # With `held`, the write fails if this process was paused and another one leads by now.
            etcd.with_timeout(1.5).transact(report, when=[leadership.held])
        except EtcdError as error:
            log.warning("cannot write the report: %s", error)
        leadership.wait(1)
    log.info("the job stops")


def start_job():
    threading.Thread(target=election.run_as_leader, args=[write_reports], daemon=True).start()


def stop_job():
    global election
    election.stop()  # the worker resigns, so that another one takes over at once
    election = etcd.election("elections/flask")  # a stop is permanent, and a test may start the job again


@app.get("/")
def greet():
    # The configuration is read from memory, so this also works while the cluster is down.
    return {"greeting": config.get("greeting", "Hello"), "process": os.getpid(), "leader": election.is_leader}
