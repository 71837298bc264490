"""A cluster of three with users, on which the incidents of the guide "Troubleshooting" can be staged."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path

from kvorum.client import Client, NoSpaceError
from tests.client.root import enable_root
from tests.console.operating import CHEAP_PASSWORDS, STEADY
from tests.support import process
from tests.support.certificates import Authority
from tests.support.cluster import Cluster
from tests.support.ports import free_port
from tests.system.browser import sample

QUOTA_BYTES = 8 << 20


class Shop:
    """The users are root, batch and deploy, each with the password "secret"."""

    def __init__(self, cluster: Cluster):
        self.cluster = cluster
        self.members = cluster.members

    def client(self, user, at=0):
        return Client(self.members[at].endpoint, user=user, password="secret")

    @contextmanager
    def flood(self):
        stop = threading.Event()

        def write():
            with self.client("batch", 1) as client:
                while not stop.wait(0.002):
                    client.put("jobs/queue/next", "")

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def fill_quota(self, until_share=2.0):
        with self.client("deploy") as client, suppress(NoSpaceError):
            for _ in range(int(until_share * QUOTA_BYTES) // 100_000):
                client.put("config/web/status", bytes(100_000))

    def slow_down_disk(self, member):
        member.restart(failpoints="wal_before_fsync=sleep(0.6)")

    def serve_ending_certificate(self, member):
        pair = Authority(self.cluster.directory).issue(
            "m2.shop", begins=timedelta(days=-364), ends=timedelta(days=1)
        )
        urls = f"--listen-client-urls={member.url},https://127.0.0.1:{free_port()}"
        member.flags = (*member.flags, urls, f"--cert-file={pair.cert}", f"--key-file={pair.key}")
        member.restart()


@contextmanager
def shop(directory: Path) -> Iterator[Shop]:
    cluster = Cluster(directory, (*CHEAP_PASSWORDS, *STEADY, f"--quota-backend-bytes={QUOTA_BYTES}"))
    try:
        cluster.members.extend(
            cluster.make(process.kvorum(), [f"--audit-log=audit-{n}.log"]) for n in range(3)
        )
        for member in cluster.members:
            member.initial_cluster = ",".join(f"{one.name}={one.peer_url}" for one in cluster.members)
        cluster.restart_all()
        first = cluster.members[0]
        cluster.lead(first)
        with Client(first.endpoint) as client:
            sample.fill(client, first.url)
            for user, role in (("batch", "jobs"), ("deploy", "deploy")):
                client.users.add(user, "secret")
                client.users.grant(user, role)
            for number in range(12):
                client.put(f"jobs/reports/{number}", bytes(30_000))
        enable_root(first.endpoint)
        yield Shop(cluster)
    finally:
        cluster.close()
