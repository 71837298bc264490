"""``make-mirror`` copies as etcdctl's does, and continues after a member was away."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from kvorum import client as python
from kvorum.proto import rpc_pb2 as pb
from tests.proxy.support import grpc_proxy
from tests.support import process
from tests.support.certificates import Authority
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.cluster import forming
from tests.support.process import Member, serving
from tests.support.waiting import wait_until
from tests.tools.ctl.conftest import Run
from tests.tools.ctl.test_like_etcdctl_cluster import Waiting

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def members(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Member]]:
    """Two clusters of one member each."""
    folder = tmp_path_factory.mktemp("mirror")
    with serving([Member(process.kvorum(), folder / name) for name in ("from.etcd", "to.etcd")]) as members:
        yield members


def put_all(client: Client, keys: list[bytes]) -> None:
    puts = [pb.RequestOp(request_put=pb.PutRequest(key=key, value=b"old")) for key in keys]
    for start in range(0, len(puts), 100):
        client.txn(success=puts[start : start + 100])


def wait_mirrored(client: Client, expected: dict[bytes, bytes]) -> None:
    def look() -> bool:
        return {pair.key: pair.value for pair in client.range(b"copy/", b"copy0").kvs} == expected

    wait_until(look, "the mirror equals its source")


@pytest.mark.parametrize(("tool", "keys"), [("etcdctl", 10), ("kvorumctl", 1010)])
def test_a_mirror(tool: str, keys: int, members: list[Member]) -> None:
    """kvorumctl has to read more than one page."""
    prefix = tool.encode() + b"/"
    names = [b"%04d" % number for number in range(keys)]
    expected = {b"copy/" + name: b"old" for name in names}
    words = ("make-mirror", f"--prefix={tool}/", "--dest-prefix=copy/", members[1].endpoint)
    with Client(members[0].endpoint) as source, Client(members[1].endpoint) as target:
        put_all(source, [prefix + name for name in names])
        with Waiting(tool, members[0], *words):
            wait_mirrored(target, expected)
            source.put(prefix + b"0001", b"new")
            source.put(prefix + prefix, b"twice")
            source.delete(prefix + b"0002", prefix + b"0004")
            expected |= {b"copy/0001": b"new", b"copy/" + prefix: b"twice"}
            del expected[b"copy/0002"], expected[b"copy/0003"]
            wait_mirrored(target, expected)
        target.delete(b"copy/", b"copy0")


def test_a_mirror_continues_after_outages(members: list[Member]) -> None:
    """Of the destination, and then of the source."""
    with Client(members[0].endpoint) as source, Client(members[1].endpoint) as target:
        revision = source.put(b"copy/1", b"1").header.revision
        words = (
            "make-mirror",
            "--command-timeout=1s",
            "--prefix=copy/",
            f"--rev={revision}",
            members[1].endpoint,
        )
        with Waiting("kvorumctl", members[0], *words) as mirror:
            wait_mirrored(target, {b"copy/1": b"1"})
            members[1].stop()
            source.put(b"copy/1", b"2")
            assert mirror.process.stderr is not None
            assert mirror.process.stderr.readline().startswith(b"trying again: ")
            members[1].start()
            wait_mirrored(target, {b"copy/1": b"2"})
            members[0].restart()
            source.put(b"copy/2", b"3")
            wait_mirrored(target, {b"copy/1": b"2", b"copy/2": b"3"})


def test_a_mirror_cannot_skip_a_compaction(members: list[Member], kvorumctl: Run) -> None:
    with Client(members[0].endpoint) as source:
        source.put(b"x", b"1")
        source.compact(source.put(b"x", b"2").header.revision)
    words = ("--endpoints", members[0].endpoint, "make-mirror", "--rev=2", members[1].endpoint)
    done = kvorumctl(*words)
    assert done.status == 1
    assert "has been compacted; to make the destination equal again" in done.error[0]
    assert "has only reached revision" in kvorumctl(*words, "--rev=99999").error[0]


def test_a_new_run_deletes_keys_only_on_request(members: list[Member], kvorumctl: Run) -> None:
    words = ("make-mirror", "--prefix=new/", "--dest-prefix=copy/", members[1].endpoint)
    with Client(members[0].endpoint) as source, Client(members[1].endpoint) as target:
        target.delete(b"copy/", b"copy0")
        put_all(source, [b"new/a"])
        put_all(target, [b"copy/deleted", b"outside"])
        done = kvorumctl("--endpoints", members[0].endpoint, *words)
        assert (done.status, target.get(b"copy/a")) == (1, None)
        assert '"copy/deleted"); add --extra-keys=delete' in done.error[0]
        emptied = kvorumctl("--endpoints", members[0].endpoint, *words, "--extra-keys=delete")
        assert "may be the only copy" in emptied.error[0]
        with Waiting("kvorumctl", members[0], *words, "--extra-keys=keep"):
            wait_mirrored(target, {b"copy/a": b"old", b"copy/deleted": b"old"})
        with Waiting("kvorumctl", members[0], *words, "--extra-keys=delete") as mirror:
            wait_mirrored(target, {b"copy/a": b"old"})
            assert target.get(b"outside") == b"old"
            source.put(b"new/b", b"1")
            wait_mirrored(target, {b"copy/a": b"old", b"copy/b": b"1"})
            target.delete(b"copy/b")  # as a restore would
            assert mirror.process.wait(120) == 1
            assert mirror.process.stderr is not None
            assert b'has lost the last change of "copy/b"' in mirror.process.stderr.read()


@pytest.mark.parametrize("program", [process.kvorum, process.etcd37])
def test_a_mirror_onto_its_own_cluster_must_not_overlap(program, kvorumctl: Run, tmp_path: Path) -> None:
    with forming(tmp_path, [program()] * 2) as cluster:
        one, other = cluster.members
        client = cluster.client(one)
        revision = client.put(b"app/a", b"1").header.revision
        destination = other.endpoint.replace("127.0.0.1", "localhost")
        for flags in (
            "",
            "--dest-prefix=copy/",
            "--prefix=app/ --rev=2 --extra-keys=keep",
            "--prefix=app/ --dest-prefix=app/copy/",
            "--prefix=app/ --no-dest-prefix --extra-keys=delete",
        ):
            done = kvorumctl("--endpoints", one.endpoint, "make-mirror", destination, *flags.split())
            assert (done.status, "are the same cluster" in done.error[0]) == (1, True), flags
        with grpc_proxy(program(), tmp_path, other.endpoint) as proxy:
            for source, target in ((proxy, one.endpoint), (one.endpoint, proxy)):
                assert (
                    "are the same cluster" in kvorumctl("--endpoints", source, "make-mirror", target).error[0]
                )
        assert client.range(b"app/a").header.revision == revision
        assert kvorumctl("--endpoints", one.endpoint, "lease", "list").stdout == b"found 0 leases\n"
        with Waiting("kvorumctl", one, "make-mirror", "--prefix=app/", "--dest-prefix=copy/", destination):
            wait_mirrored(client, {b"copy/a": b"1"})


def test_a_mirror_to_another_cluster_with_the_same_ids(members: list[Member], tmp_path: Path) -> None:
    first = members[0]
    flags = [f"--initial-advertise-peer-urls={first.peer_url}", f"--initial-cluster={first.initial_cluster}"]
    with (
        Member(process.kvorum(), tmp_path / "twin", flags=flags) as twin,
        Client(first.endpoint) as source,
        Client(twin.endpoint) as target,
    ):
        assert source.put(b"twin/a", b"1").header.cluster_id == target.range(b"a").header.cluster_id
        with Waiting("kvorumctl", first, "make-mirror", "--prefix=twin/", twin.endpoint):
            assert wait_until(lambda: target.get(b"twin/a")) == b"1"


def test_a_destination_with_tls_and_a_password(members: list[Member], tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    own, mirror = authority.issue("own"), authority.issue("mirror")
    flags = (f"--cert-file={own.cert}", f"--key-file={own.key}", f"--trusted-ca-file={authority.path}")
    tls = python.Tls(str(authority.path), str(mirror.cert), str(mirror.key))
    with Member(process.kvorum(), tmp_path / "secure.etcd", flags=flags, client_scheme="https") as secure:
        ctl = Etcdctl(secure.url, *authority.ctl_flags(mirror))
        ctl.run("user", "add", "root:secret")
        ctl.run("user", "grant-role", "root", "root")
        ctl.run("auth", "enable")
        with Client(members[0].endpoint) as source:
            source.put(b"secure/key", b"value")
        words = (
            "make-mirror", "--prefix=secure/", "--dest-insecure-transport=false", "--dest-user=root",
            "--dest-password=secret", f"--dest-cacert={authority.path}", f"--dest-cert={mirror.cert}",
            f"--dest-key={mirror.key}", secure.endpoint,
        )  # fmt: skip
        target = python.Client(secure.url, user="root", password="secret", tls=tls)
        with target, Waiting("kvorumctl", members[0], *words):
            assert wait_until(lambda: target.get("secure/key")).value == b"value"
