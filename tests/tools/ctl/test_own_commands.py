"""Each command that etcdctl lacks gives a complete answer, or says what is missing and why.

The commands run against Kvorum, etcd 3.4 and etcd 3.7, as root and as the restricted user eve.
"""

import json
import re
import subprocess
from base64 import b64decode
from dataclasses import dataclass
from functools import partial

import pytest

from kvorum.client import Client, prefix
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.ctl.table import COMMANDS, GROUPS
from tests.client.root import enable_root
from tests.console.stores import add_revisions
from tests.proxy.support import grpc_proxy
from tests.support import peers, process
from tests.support.cluster import forming
from tests.support.ports import free_port
from tests.support.process import Member
from tests.tools.ctl.conftest import Run

pytestmark = pytest.mark.long

DENIED = "permission denied"
PARTIAL = {"note": "only the keys that your user may read", "status": 1}
BUSY_CHANGES = 2100
"""More than etcd sends to a watch in two rounds."""
CASES = {}


@dataclass
class Caller:
    """A user of a member. ``start`` is the revision of the compaction."""

    run: Run
    is_root: bool
    is_kvorum: bool
    start: int

    def lines(self, *words, stdin=b"", note="", status=0):
        """Return the output of a command that must have this status, with nothing but ``note`` on stderr."""
        done = self.run(*words, stdin=stdin)
        assert done.status == status, done.error
        assert [note in line for line in done.error] == [True] * bool(note), done.error
        return done.stdout.decode().splitlines()

    def fails(self, cause, *words, stdin=b""):
        done = self.run(*words, stdin=stdin)
        assert done.status == 1, done
        assert cause in "\n".join([*done.error, done.stdout.decode()]), done


def case(check):
    CASES[check.__name__.removeprefix("check_").replace("_", " ")] = check
    return check


@pytest.fixture(scope="module", params=[process.kvorum, process.etcd34, process.etcd37])
def server(request, tmp_path_factory):
    """A member on which eve may write the keys with "app/", and read the key "one"."""
    folder, is_kvorum = tmp_path_factory.mktemp("own"), request.param is process.kvorum
    own_flags = [f"--audit-log={folder / 'audit.log'}", "--warning-unary-request-duration=1ns"]
    with Member(
        request.param(), folder / "data", flags=["--bcrypt-cost=4", *own_flags * is_kvorum]
    ) as member:
        with Client(member.endpoint) as client:
            client.put("app/a", "compacted")
            start = client.put("app/a", "1").revision
            client.compact(start)
            for key, value in (("app/b", "2"), ("app/a", "3"), ("one", "4")):
                client.put(key, value)
            lease = client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=3600), pb.LeaseGrantResponse)
            client.put("secret/x", "5", lease=lease.ID)
            client.delete("app/b")
            add_revisions(member, "app-busy", BUSY_CHANGES // 100)
            client.users.add("eve", "secret")
            client.roles.add("app")
            client.users.grant("eve", "app")
            client.roles.grant("app", prefix("app/"), "readwrite")
            client.roles.grant("app", prefix("scratch/"), "readwrite")
            client.roles.grant("app", "one", "read")
        enable_root(member.endpoint)
        yield member, is_kvorum, start


@case
def check_history(caller):
    start, history = caller.start, partial(caller.lines, "history", note=f"up to revision {caller.start}")
    changes = [
        f'{start}\tput\t"app/a"\t"1"',
        f'{start + 1}\tput\t"app/b"\t"2"',
        f'{start + 2}\tput\t"app/a"\t"3"',
        f'{start + 5}\tdelete\t"app/b"',
    ]
    assert history("app/", "--prefix") == changes
    assert history("app/never") == []
    (one,) = map(json.loads, history("one", "-w", "json"))
    assert (b64decode(one["value"]), one["time"] != "unknown") == (b"4", caller.is_kvorum)
    if caller.is_root:
        revisions = [int(line.split()[0]) for line in history("app-busy")]
        assert revisions == list(range(start + 6, start + 6 + BUSY_CHANGES))
    else:
        caller.fails(DENIED, "history", "secret/x")
        caller.fails(DENIED, "history", "one", "--prefix")  # she may read only the first key of this range


@case
def check_ls(caller):
    assert [line.split() for line in caller.lines("ls", "app/")] == [["-", "app/a"]]
    listed = caller.lines("ls", **{} if caller.is_root else PARTIAL)
    names = [line.split()[1] for line in listed]
    assert names == (["app-busy", "app/", "one", "secret/"] if caller.is_root else ["app/", "one"])
    if not caller.is_root:
        caller.fails(DENIED, "ls", "secret/")


@case
def check_du(caller):
    (answer,) = map(json.loads, caller.lines("du", "-w", "json", **{} if caller.is_root else PARTIAL))
    assert (answer["total"]["keys"], answer["is_partial"]) == ((4, False) if caller.is_root else (2, True))
    text = "\n".join(caller.lines("du", "app/"))
    assert ("history and deleted keys are missing" in text) != caller.is_kvorum
    if not caller.is_root:
        caller.fails(DENIED, "du", "secret/")


def exported(caller, *words):
    records = map(json.loads, caller.lines("export", "--text", *words))
    return {record["key"]: record["value"] for record in records if record["count"]}


@case
def check_export(caller):
    assert exported(caller, "app/", f"--rev={caller.start + 1}") == {"app/a": "1", "app/b": "2"}
    caller.fails("has been compacted", "export", "app/", "--rev=1")
    if caller.is_root:
        assert exported(caller) == {"app-busy": "", "app/a": "3", "one": "4", "secret/x": "5"}
    else:
        caller.fails(DENIED, "export")


@case
def check_diff(caller):
    assert caller.lines("diff", "app/", f"--rev={caller.start + 1}") == [
        'changed\t"app/a"',
        'deleted\t"app/b"',
    ]
    caller.fails("has been compacted", "diff", "app/", "--rev=1")
    if not caller.is_root:
        caller.fails(DENIED, "diff", f"--rev={caller.start}")


@case
def check_import(caller):
    record = b'{"key": "scratch/k", "value": "v"}\n'
    if not caller.is_root:
        for cause in (DENIED, "the first 0 of 2 keys were written"):
            caller.fails(cause, "import", "--text", stdin=record + b'{"key": "one", "value": "x"}')
    assert caller.lines("import", "--text", stdin=record) == ["imported keys: 1"]
    assert exported(caller, "scratch/") == {"scratch/k": "v"}
    caller.lines("del", "scratch/k")


@case
def check_revert(caller):
    start = f"--to-revision={caller.start}"
    caller.lines("put", "scratch/k", "v")
    assert "Reverted 1 of 1 key" in caller.lines("revert", "scratch/", start, "--yes")[-1]
    assert exported(caller, "scratch/") == {}
    caller.fails("has been compacted", "revert", "app/", "--to-revision=1", "--yes")
    caller.fails("--to-revision", "revert", "app/", "--to-time=2001-01-01T00:00:00Z", "--yes")
    if not caller.is_root:
        caller.fails(DENIED, "revert", "", "--from-key", start, "--yes")


@case
def check_lease_prune(caller):
    """The lease of "secret/x" is in use, although eve may not see its key."""
    unused = caller.lines("lease", "grant", "3600")[0].split()[1]
    done = caller.run("lease", "prune", "--include-recent", "--yes", "-w", "json")
    if caller.is_root or done.status == 0:  # etcd 3.4 shows the keys of a lease to every user
        assert json.loads(done.stdout) == {"leases": 2, "unused": 1, "skipped": 0, "revoked": 1}
    else:
        assert DENIED in done.error[0]
        caller.lines("lease", "revoke", unused)


def is_refused(caller, command, of_etcd):
    """Check the error of a command that needs Kvorum and the role root. Return whether one is expected."""
    if caller.is_root and caller.is_kvorum:
        return False
    for form in ("simple", "json"):
        caller.fails(DENIED if caller.is_kvorum else of_etcd, command, "-w", form)
    return True


@case
def check_audit(caller):
    if not is_refused(caller, "audit", "it is etcd"):
        (deletion,) = caller.lines("audit", "app/b", "--deletions")
        assert f"OK revision={caller.start + 5}" in deletion
        assert len(caller.lines("audit", "app-busy", note="Older lines may match")) == 20


@case
def check_slow(caller):
    if not is_refused(caller, "slow", "it is etcd"):
        _, row, summary = caller.lines("slow", "--limit=1")
        assert "127.0.0.1:" in row
        assert summary.startswith("These are 1 of")


@case
def check_top(caller):
    if not is_refused(caller, "top", "it is etcd"):
        caller.lines("get", "one")
        assert any({"root", "Range"} <= set(line.split()) for line in caller.lines("top"))


@case
def check_scrub(caller):
    if not is_refused(caller, "scrub", "it runs etcd"):
        assert "intact" in caller.lines("scrub")[3]


@case
def check_doctor(caller):
    text = "\n".join(caller.lines("doctor"))
    assert "Members that respond: 1 of 1" in text
    assert ("Not checked" in text) != (caller.is_root and caller.is_kvorum), text


@pytest.mark.parametrize("user", ["root", "eve"])
@pytest.mark.parametrize("command", CASES)
def test_an_answer_is_complete_or_names_what_is_missing(command, user, server, kvorumctl):
    member, is_kvorum, start = server
    run = partial(kvorumctl, "--endpoints", member.endpoint, "--user", f"{user}:secret")
    CASES[command](Caller(run, user == "root", is_kvorum, start))


def test_each_command_that_etcdctl_lacks_has_a_case():
    def listed(*group):
        command = [peers.program(peers.ETCDCTL_3_7), *group, "--help"]
        text = subprocess.run(command, capture_output=True, text=True, check=True).stdout
        return {" ".join([*group, name]) for name in re.findall(r"^  ([a-z][a-z-]+) ", text, re.M)}

    groups = listed() & set(GROUPS)
    of_etcdctl = listed().union(*map(listed, groups))
    # The legacy commands are those of older releases of etcdctl. They work on files, and call no member.
    own = {command.name for command in COMMANDS if not command.is_legacy} - of_etcdctl
    assert own == {*CASES, "app add"}  # that one needs TLS and a CA, so test_client_dir.py has its cases


@pytest.mark.parametrize("proxy", ["kvorum", "etcd37"])
def test_history_through_a_proxy_is_whole_or_ends_with_the_cause(
    kvorum, kvorumctl, tmp_path, monkeypatch, proxy
):
    if proxy != "kvorum":
        monkeypatch.setattr("kvorum.diagnosis.replay._IDLE_TIMEOUTS", 0.02)
    with Client(kvorum.endpoint) as client:
        client.put("k", "v")
        client.put("other", "v")
    with grpc_proxy(getattr(process, proxy)(), tmp_path, kvorum.endpoint) as endpoint:
        done = kvorumctl("--endpoints", endpoint, "--command-timeout=60s", "history", "k")
    if proxy == "kvorum":
        assert done == kvorumctl("--endpoints", kvorum.endpoint, "history", "k")
    else:
        assert done.status == 1
        assert "gRPC proxy cannot" in done.error[-1]


def test_a_result_that_lacks_started_members_is_an_error(kvorumctl, tmp_path):
    with forming(tmp_path, [process.kvorum()]) as cluster:
        learner = cluster.join(process.kvorum(), [f"--audit-log={tmp_path / 'audit.log'}"], learner=True)
        for command in ("audit", "slow", "top"):
            done = kvorumctl("--endpoints", learner.endpoint, command)
            assert "a learner does not list the other members" in f"{done.stdout} {done.error}", command
            assert done.status == 1, command
        with Client(cluster.members[0].endpoint) as client:
            client.members.remove(next(one.id for one in client.members.list() if one.is_learner))
            client.members.add([f"http://127.0.0.1:{free_port()}"], learner=True)
        for command in ("endpoint health", "endpoint status", "endpoint hashkv", "scrub"):
            done = kvorumctl("--endpoints", cluster.members[0].endpoint, *command.split(), "--cluster")
            assert (done.status, "has not started" in done.error[0]) == (0, True), command
        for command in ("slow", "top"):
            assert kvorumctl("--endpoints", cluster.members[0].endpoint, command).status == 0, command


WORDS = {"history": ["k"], "diff": ["--rev=1"], "revert": ["k", "--to-revision=1", "--yes"]}
OF_ALL_MEMBERS = ("audit", "doctor", "slow", "top")
"""These commands take four seconds to search for members."""


@pytest.mark.parametrize(
    "command", [pytest.param(one, marks=[pytest.mark.slow] * (one in OF_ALL_MEMBERS)) for one in CASES]
)
def test_a_command_ends_with_the_cause_if_no_member_answers(command, kvorumctl):
    words = (
        f"--endpoints=127.0.0.1:{free_port()}",
        "--command-timeout=100ms",
        *command.split(),
        *WORDS.get(command, ()),
    )
    done = kvorumctl(*words, stdin=b'{"text": {"k": ""}}')
    assert done.status == 1
    assert "connection refused" in f"{done.stdout} {done.error}"


@pytest.mark.parametrize("words", ["export --rev=-1", "diff --rev=-1", "diff --rev=1 --to-rev=-1"])
def test_a_negative_revision_is_refused(words, kvorumctl, server):
    done = kvorumctl("--endpoints", server[0].endpoint, *words.split())
    assert "must not be negative" in done.error[0]
