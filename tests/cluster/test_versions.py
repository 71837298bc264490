"""The cluster version, and joining a running cluster."""

import asyncio
import json
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final

import pytest

from kvorum import ETCD_VERSION
from kvorum.base.urls import parse_urls
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.membership import Cluster
from kvorum.config.sources import load
from kvorum.errors import ERR_REQUEST_TOO_MANY_REQUESTS, ERR_STOPPED
from kvorum.member.start import joining
from kvorum.member.start.bootstrap import BootstrapError
from kvorum.member.start.initial_cluster import JoinError, initial_members
from kvorum.member.start.joining import RemoteCluster, UndecidedError
from kvorum.proto.membership_pb2 import ClusterVersionSetRequest, DowngradeInfoSetRequest
from kvorum.server.proposals import Done
from kvorum.server.versions import cluster_version as versions
from kvorum.server.versions.cluster_version import (
    LOCAL_VERSION,
    VERSION_MONITOR_SECONDS,
    MemberVersions,
    Version,
    VersionMonitor,
)
from kvorum.state import request_numbers
from kvorum.state.apply.applier import Result
from kvorum.telemetry.logging import DEBUG, Logger
from tests.cluster.kit import LOCAL, HandClock, member, settle
from tests.net.http1.serving import Lines
from tests.support.clients.peer_port import Answer, UnexpectedRequests
from tests.support.tables import MemoryTables

SILENT: Final = Logger((), level=DEBUG)
MINOR: Final = f"{LOCAL_VERSION.major}.{LOCAL_VERSION.minor}"
NEXT: Final = Version(LOCAL_VERSION.major, LOCAL_VERSION.minor + 1)


def said(*servers: str | None, cluster: str = f"{MINOR}.0") -> dict[int, MemberVersions | None]:
    """Return the versions that members 1, 2, ... report; None for no answer."""
    return {
        number: None if server is None else MemberVersions(server, cluster)
        for number, server in enumerate(servers, 1)
    }


@pytest.mark.parametrize(
    ("text", "parsed"),
    [
        ("3.5.1", (3, 5, 1)), ("3.5.0-rc.1", (3, 5, 0)), ("3.6.0+git", (3, 6, 0)), ("10.20.30", (10, 20, 30)),
        ("not_decided", None), ("3.5", None), ("3.5.x", None), ("", None), ("v3.5.1", None),
    ],
)  # fmt: skip
def test_versions_as_text(text: str, parsed: tuple[int, int, int] | None) -> None:
    if parsed is None:
        with pytest.raises(ValueError):
            versions.parse_version(text)
    else:
        assert versions.parse_version(text) == Version(*parsed)


@pytest.mark.parametrize(
    ("servers", "decided"),
    [
        (["2.0.0"], "2.0.0"), ([None], None), (["2.0.0", "2.1.0", "2.1.0"], "2.0.0"),
        (["2.1.0", "2.1.0", "2.1.0"], "2.1.0"), ([None, "2.1.0", "2.1.0"], None), (["3.5.1", "x"], None),
        ([ETCD_VERSION, "99.0.0"], ETCD_VERSION),
    ],
)  # fmt: skip
def test_the_cluster_version_is_the_smallest(servers: list[str | None], decided: str | None) -> None:
    smallest = versions.decide(said(*servers), SILENT)
    assert (None if smallest is None else str(smallest)) == decided


@pytest.mark.parametrize(
    ("agreed", "decided", "becomes"),
    [
        (None, None, "3.0.0"), (None, "3.5.1", "3.5.0"), ("3.0.0", "3.5.1", "3.5.0"),
        ("3.4.0", "3.5.0", "3.5.0"), ("3.5.0", "3.5.4", None), ("3.5.0", "3.4.9", None),
        ("3.5.0", None, None), ("3.5.0", "4.0.0", None), ("2.0.0", "3.5.1", "3.5.0"),
    ],
)  # fmt: skip
def test_the_cluster_version_only_increases(
    agreed: str | None, decided: str | None, becomes: str | None
) -> None:
    smallest = None if decided is None else versions.parse_version(decided)
    version = versions.next_version(agreed, smallest)
    assert (None if version is None else str(version)) == becomes


@pytest.mark.parametrize(
    ("agreed", "target", "becomes"),
    [
        ("3.7.0", "3.6.0", "3.6.0"),
        ("3.6.0", "3.5.0", "3.5.0"),
        ("3.7.0", "3.5.0", None),
        ("3.5.0", "3.4.0", None),
    ],
)
def test_the_cluster_version_decreases_to_the_target(agreed: str, target: str, becomes: str | None) -> None:
    """Members of etcd 3.5 allow a downgrade to 3.4, but end when the version becomes 3.4."""
    version = versions.next_version(agreed, versions.parse_version(agreed), target)
    assert (None if version is None else str(version)) == becomes


@pytest.mark.parametrize(
    ("clusters", "fits"),
    [
        (["x", f"{MINOR}.0"], True), (["x", "3.0.0"], True), (["x", "2.3.0"], False), (["x", None], False),
        (["x", str(NEXT)], False), (["x", None, f"{MINOR}.0"], True), (["x", "not_decided"], False),
        (["x", f"{MINOR}.0", str(NEXT)], False), (["99.0.0", f"{MINOR}.0"], True),
    ],
)  # fmt: skip
def test_compatible_clusters(clusters: list[str | None], fits: bool) -> None:
    told = {
        number: None if cluster is None else MemberVersions("3.5.1", cluster)
        for number, cluster in enumerate(clusters, 1)
    }
    assert versions.is_compatible(told, LOCAL, SILENT) == fits


# --- asking members ---------------------------------------------------------------------------------------


class Network(UnexpectedRequests):
    """Simulates the other members' peer URLs; unknown ones do not respond."""

    def __init__(self) -> None:
        self.answers: dict[str, bytes] = {}
        self.asked: list[str] = []
        self.cluster_id = "cdf818194e3a8c32"

    async def get(
        self, url: str, path: str, *, headers: Sequence[tuple[str, str]] = (), timeout_seconds: float = 5.0
    ) -> Answer:
        self.asked.append(url + path)
        await asyncio.sleep(0)
        if url + path not in self.answers:
            raise OSError("connection refused")
        return Answer(200, self.answers[url + path], {joining.CLUSTER_ID_HEADER: self.cluster_id})

    def say_version(self, url: str, server: str, cluster: str = f"{MINOR}.0") -> None:
        text = json.dumps({"etcdserver": server, "etcdcluster": cluster})
        self.answers[url + "/version"] = text.encode()

    def say_members(self, url: str, members: Sequence[MemberInfo]) -> None:
        self.answers[url + "/members"] = json.dumps([one.fields() for one in members]).encode()


def run(scenario: Callable[[], Coroutine[Any, Any, None]]) -> None:
    asyncio.run(scenario())


def test_every_url_of_a_member_is_tried() -> None:
    async def scenario() -> None:
        network = Network()
        two = MemberInfo(2, ("http://a:1", "http://b:1", "http://c:1"), "m2")
        network.answers["http://a:1/version"] = 100_000 * b"["
        network.answers["http://b:1/version"] = b"[]"
        network.say_version("http://c:1", "3.5.1", "3.4.0")
        told = await versions.ask_versions([two, member(3)], network, SILENT)
        assert told == {2: MemberVersions("3.5.1", "3.4.0"), 3: None}

    run(scenario)


class Leading:
    """A member whose log entries are applied by the test."""

    def __init__(self) -> None:
        self.leader = LOCAL
        self.log: list[tuple[str, Done]] = []
        self.full = False

    def propose(self, number: int, body: bytes, done: Done) -> None:
        if self.full:
            raise ERR_REQUEST_TOO_MANY_REQUESTS
        if number == request_numbers.DOWNGRADE_INFO_SET:
            assert not DowngradeInfoSetRequest.FromString(body).enabled
            self.log.append(("stay", done))
            return
        assert number == request_numbers.CLUSTER_VERSION_SET
        self.log.append((ClusterVersionSetRequest.FromString(body).ver, done))


class Watched:
    """A monitor with all parts that it needs."""

    def __init__(self, *others: int) -> None:
        self.network = Network()
        self.clock = HandClock()
        self.member = Leading()
        self.cluster = Cluster(1, LOCAL, MemoryTables())
        self.cluster.assume([member(LOCAL), *map(member, others)])
        self.monitor = VersionMonitor(
            self.cluster, self.member, self.member.propose, self.network, self.clock, SILENT
        )

    async def __aenter__(self) -> Watched:
        self.task = asyncio.ensure_future(self.monitor.run())
        await settle()
        return self

    async def __aexit__(self, *_: object) -> None:
        self.task.cancel()
        await settle()

    async def later(self) -> None:
        self.clock.forward(VERSION_MONITOR_SECONDS)
        await settle()

    async def apply(self) -> str:
        version, done = self.member.log.pop()
        assert not self.member.log
        if version == "stay":
            self.cluster.set_downgrade(enabled=False, target="")
        else:
            self.cluster.set_version(version)
        done(Result(0, b""))
        await settle()
        return version


def test_a_lone_member_sets_the_version_when_its_term_begins() -> None:
    async def scenario() -> None:
        async with Watched() as watched:
            assert not watched.member.log
            watched.monitor.term_began()
            await settle()
            assert await watched.apply() == f"{MINOR}.0"
            await watched.later()
            assert not watched.member.log

    run(scenario)


def test_a_new_cluster_starts_with_the_lowest_version_until_all_members_respond() -> None:
    async def scenario() -> None:
        async with Watched(2, 3) as watched:
            watched.monitor.term_began()
            await settle()
            assert await watched.apply() == "3.0.0"
            watched.network.say_version("http://10.0.0.2:2380", ETCD_VERSION, "3.0.0")
            await watched.later()
            assert not watched.member.log, "one is unknown"
            watched.network.say_version("http://10.0.0.3:2380", "3.4.20", "3.0.0")
            await watched.later()
            assert await watched.apply() == "3.4.0"
            watched.network.say_version("http://10.0.0.3:2380", ETCD_VERSION, "3.4.0")
            await watched.later()
            assert await watched.apply() == f"{MINOR}.0"

    run(scenario)


def test_only_the_leader_sets_the_version() -> None:
    async def scenario() -> None:
        async with Watched(2) as watched:
            watched.member.leader = 2
            watched.monitor.term_began()
            await watched.later()
            assert not watched.network.asked
            assert not watched.member.log

    run(scenario)


def test_a_refused_proposal_is_repeated() -> None:
    async def scenario() -> None:
        async with Watched() as watched:
            watched.member.full = True
            watched.monitor.term_began()
            await settle()
            watched.member.full = False
            await watched.later()
            _, done = watched.member.log.pop()
            done(Result(0, b"", ERR_STOPPED()))
            await settle()
            await watched.later()
            assert await watched.apply() == f"{MINOR}.0"

    run(scenario)


def test_a_downgrade() -> None:
    """While it is enabled, the version becomes its target. It ends when all members run that release."""

    async def scenario() -> None:
        older = str(LOCAL_VERSION.previous)
        other = "http://10.0.0.2:2380"
        async with Watched(2) as watched:
            watched.network.say_version(other, ETCD_VERSION)
            watched.monitor.term_began()
            await settle()
            assert await watched.apply() == f"{MINOR}.0"
            watched.network.say_version(other, older)
            await watched.later()
            assert not watched.member.log, "not allowed"
            watched.network.say_version(other, ETCD_VERSION)
            watched.cluster.set_downgrade(enabled=True, target=older)
            await watched.later()
            assert await watched.apply() == older
            watched.network.say_version(other, older, older)
            await watched.later()
            assert not watched.member.log, "this member still runs the newer release"
            assert versions.have_release(said(older, older), LOCAL_VERSION.previous)
            assert not versions.have_release(
                {1: MemberVersions(older, older), 2: None}, LOCAL_VERSION.previous
            )
            watched.cluster.set_downgrade(enabled=False, target="")
            await watched.later()
            assert not watched.member.log, "one member is older"
            watched.network.say_version(other, ETCD_VERSION, older)
            await watched.later()
            assert await watched.apply() == f"{MINOR}.0"

    run(scenario)


def test_a_downgrade_is_stored() -> None:
    tables = MemoryTables()
    Cluster(1, LOCAL, tables).set_downgrade(enabled=True, target="3.4.0")
    assert tables.table(b"cluster").get(b"downgrade") == b'{"target-version":"3.4.0","enabled":true}'
    again = Cluster(1, LOCAL, tables)
    assert again.downgrade_target == "3.4.0"
    again.set_downgrade(enabled=False, target="")
    assert tables.table(b"cluster").get(b"downgrade") == b'{"target-version":"","enabled":false}'
    assert Cluster(1, LOCAL, tables).downgrade_target is None


def test_a_version_is_logged_once() -> None:
    lines = Lines()
    cluster = Cluster(1, LOCAL, MemoryTables(), log=Logger((lines,), level=DEBUG))
    cluster.set_version("3.4.0")
    cluster.set_version("3.5.0")
    assert cluster.apply_v2_put("/0/version", "3.6.0")
    messages = [json.loads(line)["msg"] for line in lines.lines]
    assert messages.count("set initial cluster version") == 1
    assert messages.count("updated cluster version") == 2
    assert cluster.version == "3.6.0"


@pytest.mark.parametrize("version", ["x", "99.0.0", f"{MINOR}.1"])
def test_a_version_that_would_prevent_the_next_start_is_ignored(version: str) -> None:
    """Another member may propose any log entry."""
    cluster = Cluster(1, LOCAL, MemoryTables())
    cluster.set_version(str(LOCAL_VERSION.of_cluster))
    with pytest.raises(ValueError, match="invalid cluster version"):
        cluster.set_version(version)
    versions.check_not_older(cluster.version)


# --- joining ----------------------------------------------------------------------------------------------

INITIAL: Final = {
    "m1": parse_urls(["http://10.0.0.1:2380"]),
    "m2": parse_urls(["http://10.0.0.2:2380"]),
    "new": parse_urls(["http://10.0.0.3:2380"]),
}
RUNNING: Final = [
    MemberInfo(0x11, ("http://10.0.0.1:2380",), "m1", ("http://10.0.0.1:2379",)),
    MemberInfo(0x22, ("http://10.0.0.2:2380",), "m2", ("http://10.0.0.2:2379",)),
    MemberInfo(0x33, ("http://10.0.0.3:2380",), is_learner=True),
]


def network(members: Sequence[MemberInfo] = RUNNING, cluster: str = f"{MINOR}.0") -> Network:
    """Return a network in which member 1 is down and member 2 responds."""
    made = Network()
    made.say_members("http://10.0.0.2:2380", members)
    made.say_version("http://10.0.0.2:2380", "3.5.1", cluster)
    return made


def check_compatible(made: Network, members: Sequence[MemberInfo] = RUNNING) -> None:
    asyncio.run(joining.check_compatible(load([], {}, SILENT), members, 0x33, made, SILENT))


def test_a_member_of_etcd_describes_its_cluster() -> None:
    found = asyncio.run(joining.fetch_cluster("http://10.0.0.2:2380", network(), 1.0))
    assert found == RemoteCluster(0xCDF818194E3A8C32, tuple(RUNNING))


@pytest.mark.parametrize("members", [[], [MemberInfo(1 << 64, ())]], ids=["no members", "too large an ID"])
def test_an_impossible_member_list_is_no_response(members: Sequence[MemberInfo]) -> None:
    with pytest.raises(ValueError, match="missing or out of range"):
        asyncio.run(joining.fetch_cluster("http://10.0.0.2:2380", network(members), 1.0))


def test_one_response_with_a_supported_version_lets_a_member_join() -> None:
    check_compatible(made := network())
    assert "http://10.0.0.3:2380/version" not in made.asked, "it does not ask itself"


@pytest.mark.parametrize("made", [Network(), network(cluster="not_decided")], ids=["silent", "undecided"])
def test_a_new_member_waits_for_the_version_of_its_cluster(made: Network) -> None:
    with pytest.raises(UndecidedError):
        check_compatible(made)


def test_a_member_does_not_join_a_newer_cluster() -> None:
    with pytest.raises(BootstrapError, match="incompatible with current running cluster"):
        check_compatible(network(cluster=str(NEXT)))


def test_a_member_does_not_join_a_cluster_with_more_learners_than_it_allows() -> None:
    with pytest.raises(BootstrapError, match="too many learner members"):
        check_compatible(network(), [*RUNNING, MemberInfo(0x44, ("http://10.0.0.4:2380",), is_learner=True)])


def test_two_members_with_the_same_urls() -> None:
    with pytest.raises(JoinError, match="member exists with identical ID"):
        initial_members({"a": INITIAL["m1"], "b": INITIAL["m1"]}, "token")
