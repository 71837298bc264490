"""The Celery application. As a program, it sends the tasks of the manual to a worker and checks them."""

import os
from urllib.request import urlopen

from celery import Celery
from celery.exceptions import SoftTimeLimitExceeded
from coordination import etcd
from tasks import build_next_report, build_report

for folder in ("messages", "results"):
    os.makedirs(folder, exist_ok=True)
app = Celery(broker="filesystem://", backend=f"file://{os.path.abspath('results')}")
app.conf.broker_transport_options = {"data_folder_in": "messages", "data_folder_out": "messages"}


def exceed_limit(result):
    error = result.get(timeout=60, propagate=False)
    assert isinstance(error, SoftTimeLimitExceeded), error


if __name__ == "__main__":
    for name in ("numpy", "query"):
        with etcd.watch("building") as building:
            result = build_report.delay(name)
            assert building.batch(wait_seconds=60)
        urlopen(f"{os.environ['ETCD_CONTROL']}/crash").close()
        exceed_limit(result)
        with etcd.lock("locks/report", wait_seconds=60):
            etcd.queue("reports").put(name)
        exceed_limit(build_next_report.delay())
        with etcd.queue("reports").job(wait_seconds=60) as job:
            assert job.item.text == name
    build_report.delay("quick").get(timeout=60)
