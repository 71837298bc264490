"""A member starts without needless waits and imports."""

import json
import socket
import sys
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pytest

from tests.support import process
from tests.support.cluster import forming
from tests.support.process import Member, Program


def test_a_new_cluster_does_not_wait_for_an_election_timeout(tmp_path):
    """No timeout can end within 20 s. After that, any member might win."""
    flags = ["--heartbeat-interval=10000", "--election-timeout=50000"]
    with forming(tmp_path, [process.kvorum()] * 3, flags) as cluster:
        assert cluster.wait_leader() is min(cluster.members, key=cluster.id_of)


def test_a_founder_that_waits_for_others_does_not_make_them_wait(tmp_path):
    """Thirty peer URLs that never respond keep it asking."""
    with ExitStack() as stack:
        silent = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(30)]
        member = Member(process.kvorum(), tmp_path / "data")
        stack.callback(member.close)
        others = (f"other=http://127.0.0.1:{one.getsockname()[1]}" for one in silent)
        member.initial_cluster = ",".join((f"{member.name}={member.peer_url}", *others))
        member.start(wait=False).wait_log("starting an etcd server")
        asking = stack.enter_context(closing(HTTPConnection("127.0.0.1", member.peer_port, timeout=25)))
        asking.request("GET", "/members")
        assert asking.getresponse().status == 503
        assert member.running


COUNTING = """
import json, os, sys

before = set(sys.modules)
from kvorum.main import main
from kvorum.runtime.system import systemd

def report():
    with open(os.environ["REPORT"], "w") as file:
        json.dump(list(sys.modules.keys() - before), file)
    os.write(2, b'{"level":"info","msg":"counted"}\\n')

systemd.notify_ready = report
main()
"""
NEEDLESS = {
    "cryptography", "decimal", "difflib", "html", "websockets",
    "kvorum.features.archive.archiver", "kvorum.client", "kvorum.cluster.discovery.v2",
    "kvorum.config.file", "kvorum.member.migrate.new_cluster", "kvorum.storage.snapshot.bbolt_reader",
}  # fmt: skip
MOST_OWN_MODULES = 620


@pytest.mark.long
def test_a_default_start_imports_only_what_it_needs(tmp_path, start_member):
    report = tmp_path / "report"
    program = Program("kvorum", ("env", f"REPORT={report}", sys.executable, "-c", COUNTING))
    start_member(program).wait_log("counted")
    modules = json.loads(report.read_text())
    assert not NEEDLESS.intersection(modules)
    assert sum(name.startswith("kvorum.") for name in modules) <= MOST_OWN_MODULES
