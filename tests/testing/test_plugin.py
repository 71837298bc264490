"""The pytest plugin, in runs of pytest as its users have them."""

from functools import partial

import pytest
from bench.separate import first_minute

from kvorum.client import EtcdError
from kvorum.embed import Cluster, Member
from kvorum.proto import rpc_pb2 as pb
from kvorum.testing.shared import Shared

pytestmark = pytest.mark.long

pytest_plugins = ["pytester"]

INI = """
[pytest]
addopts = -p no:cacheprovider -p no:hypothesispytest -W error
asyncio_default_fixture_loop_scope = function
"""

OWN_LOOP = """
import asyncio

def test_without_closing_the_client(async_etcd_client):
    asyncio.run(async_etcd_client.put("a", "1"))
"""

OWN_MEMBER = """
import pytest
from kvorum.embed import Member

@pytest.fixture(scope="module")
def etcd():
    with Member() as member:
        yield member

def test_the_client_belongs_to_it(etcd, etcd_client):
    etcd_client.put("a", "1")
    assert etcd.client().get("a")
"""

SHARED = """
import pytest
from kvorum.client import EVERYTHING, EtcdError

seen = set()

@pytest.mark.parametrize("number", range(5))
def test_the_store_is_empty(etcd, etcd_client, number):
    seen.add(etcd.pid)
    assert len(seen) == 1
    assert not etcd_client.count(EVERYTHING)
    assert not etcd_client.users.list()
    lease = etcd_client.lease(60)
    lease.grant()
    etcd_client.put(f"a{number}", "1", lease=lease)
    etcd_client.users.add("user", "password")
    etcd_client.roles.add("role")
    if number == 2:
        etcd.slow_disk(0.1)
        etcd.kill()
        seen.clear()

def test_authentication(etcd_client):
    etcd_client.users.add("root", "password")
    etcd_client.roles.add("root")
    etcd_client.users.grant("root", "root")
    etcd_client.users.enable_auth()

def test_after_authentication(etcd_client):
    etcd_client.put("a", "1")
    etcd_client.close()

def test_after_a_closed_client(etcd_client):
    assert etcd_client.get("a") is None

@pytest.fixture
def user(async_etcd_client):
    return async_etcd_client

@pytest.mark.asyncio
@pytest.mark.parametrize("number", range(2))
async def test_pytest_asyncio(user, number):
    assert await user.get("a") is None
    await user.put("a", "1")

@pytest.mark.anyio
@pytest.mark.parametrize("anyio_backend", ["asyncio"])
@pytest.mark.parametrize("number", range(2))
async def test_anyio(user, number):
    assert await user.get("a") is None
    await user.put("a", "1")
"""

LEFT = """
import threading
import time
from contextlib import suppress
from email.utils import parsedate_to_datetime
from urllib.request import urlopen

import pytest

from kvorum.client import EtcdError, UnavailableError, prefix

def test_threads_that_wait(etcd, etcd_client):
    def wait(client):
        with suppress(EtcdError), client.lock("jobs"):
            threading.Event().wait()

    etcd_client.lock("jobs").acquire()
    for client in (etcd_client, etcd.client()):
        threading.Thread(target=wait, args=[client], daemon=True).start()
    while etcd_client.count(prefix("jobs/")) < 3:
        time.sleep(0.01)

def test_the_lock_is_free(etcd_client):
    time.sleep(0.1)
    assert etcd_client.lock("jobs").acquire(wait_seconds=1)

def test_a_learner(etcd_client):
    etcd_client.members.add(["http://127.0.0.1:1"], learner=True)

def test_a_wrong_clock(etcd, etcd_client):
    assert len(etcd_client.members.list()) == 1
    etcd.step_clock(86400)

def test_a_killed_member(etcd, etcd_client):
    response = urlopen(etcd.endpoint + "/health")
    assert abs(parsedate_to_datetime(response.headers["Date"]).timestamp() - time.time()) < 60
    etcd.kill()
    with pytest.raises(UnavailableError):
        etcd_client.with_timeout(2).put("a", "1")

def test_the_client_finds_the_next_member_at_once(etcd_client):
    etcd_client.with_timeout(0.5).put("a", "1")
"""

LOOPS = """
import pytest

@pytest.mark.asyncio(loop_scope="class")
class TestClass:
    async def test_first(self, async_etcd_client):
        await async_etcd_client.put("a", "1")

    async def test_second(self, async_etcd_client):
        assert await async_etcd_client.get("a") is None

@pytest.mark.asyncio(loop_scope="class")
async def test_without_a_class(async_etcd_client):
    await async_etcd_client.put("a", "1")

@pytest.mark.asyncio(loop_scope="session")
async def test_in_the_loop_of_the_session(async_etcd_client):
    await async_etcd_client.put("a", "1")

@pytest.mark.asyncio
async def test_in_the_default_loop(async_etcd_client):
    await async_etcd_client.put("a", "1")
"""

LEFT_IN_CLUSTER = """
import threading
from contextlib import suppress

from kvorum.client import EtcdError

threads = []

def test_a_thread_that_watches(etcd_cluster):
    def watch(client):
        with suppress(EtcdError), client.watch("a") as events:
            watching.set()
            next(events)

    watching = threading.Event()
    threads.append(threading.Thread(target=watch, args=[etcd_cluster.members[0].client()], daemon=True))
    threads[0].start()
    watching.wait()

def test_the_thread_has_ended(etcd_cluster):
    threads[0].join(timeout=10)
    assert not threads[0].is_alive()
"""

CLUSTER = """
def test_without_a_leader(etcd_cluster):
    leader = etcd_cluster.leader()
    etcd_cluster.kill(leader)
    assert etcd_cluster.leader() is not leader
    with etcd_cluster.client() as client:
        client.put("a", "1")

def test_the_cluster_is_whole_again(etcd_cluster):
    assert all(member.running for member in etcd_cluster.members)
    with etcd_cluster.client() as client:
        assert client.get("a") is None

def test_flags(etcd_cluster, etcd_flags):
    assert etcd_flags == {"election-timeout": 600}
"""

FLAGS = """
import pytest

@pytest.fixture(scope="session")
def etcd_flags():
    return {"election-timeout": 600}
"""

OTHER_FLAGS = """
import pytest
from kvorum.client import RequestTooLargeError

@pytest.fixture
def etcd_flags():
    return {"max-request-bytes": 1000}

def test_own_flags(etcd_client):
    with pytest.raises(RequestTooLargeError):
        etcd_client.put("a", bytes(2000))
"""

LATE_WRITES = """
from urllib.request import Request, urlopen

import pytest

@pytest.mark.parametrize("number", range(10))
def test_a_write_to_a_paused_member(etcd, etcd_client, number):
    assert etcd_client.get("a") is None
    etcd.pause()
    with pytest.raises(TimeoutError):
        urlopen(etcd.endpoint + "/v3/kv/put", b'{"key": "YQ=="}', timeout=0.05)

class TestAnyPort:
    @pytest.fixture
    def etcd_flags(self):
        return {"listen_client_urls": "http://127.0.0.1:0"}

    @pytest.mark.parametrize("number", range(3))
    def test_a_restart_changes_the_port(self, etcd, etcd_client, number):
        assert etcd_client.get("a") is None
        etcd_client.put("a", "1")
        if number:
            etcd.restart()

class TestV2:
    @pytest.fixture
    def etcd_flags(self):
        return {"enable_v2": True}

    @pytest.mark.parametrize("number", range(2))
    def test_a_key_is_created(self, etcd, number):
        urlopen(Request(etcd.endpoint + "/v2/keys/a?prevExist=false", b"value=1", method="PUT")).close()
"""

UNUSED = """
import sys

def test_nothing_is_loaded():
    loaded = [name for name in sys.modules if name.startswith("kvorum")]
    assert sorted(loaded) == ["kvorum", "kvorum.testing", "kvorum.testing.plugin"]
"""


@pytest.fixture
def project(pytester: pytest.Pytester) -> pytest.Pytester:
    pytester.makeini(INI)
    return pytester


@pytest.mark.slow
def test_a_shared_member(project: pytest.Pytester) -> None:
    project.makepyfile(SHARED)
    project.runpytest_subprocess().assert_outcomes(passed=12)


@pytest.mark.slow
def test_a_further_test_does_not_wait_for_its_store(project: pytest.Pytester) -> None:
    """The goal is 5 ms (``bench.first_minute``). Other tests run beside this one, so it allows more."""
    project.makeconftest(first_minute.FILES["conftest.py"])
    project.makepyfile(first_minute.FILES["test_member.py"])
    project.runpytest_subprocess().assert_outcomes(passed=100)
    assert min(map(float, (project.path / "setups").read_text().split())) < 0.02


@pytest.mark.slow
def test_nothing_is_left_of_the_previous_test(project: pytest.Pytester) -> None:
    project.makepyfile(LEFT)
    project.runpytest_subprocess().assert_outcomes(passed=6)


@pytest.mark.slow
def test_late_writes_and_v2_keys_do_not_reach_the_next_test(project: pytest.Pytester) -> None:
    project.makepyfile(LATE_WRITES)
    project.runpytest_subprocess().assert_outcomes(passed=15)


@pytest.mark.slow
def test_nothing_is_left_in_clients_of_one_member_of_a_cluster(project: pytest.Pytester) -> None:
    project.makepyfile(LEFT_IN_CLUSTER)
    project.runpytest_subprocess().assert_outcomes(passed=2)


@pytest.mark.slow
@pytest.mark.parametrize("default", ["function", "module"])
def test_each_event_loop_of_pytest_asyncio(project: pytest.Pytester, default: str) -> None:
    """The client must be closed in the loop of its test, whatever that of other fixtures is."""
    project.makeini(f"{INI}\nasyncio_default_test_loop_scope = {default}")
    project.makepyfile(LOOPS)
    project.runpytest_subprocess().assert_outcomes(passed=5)


@pytest.mark.slow
def test_a_test_may_run_a_loop_of_its_own(project: pytest.Pytester) -> None:
    project.makepyfile(OWN_LOOP)
    project.runpytest_subprocess("-W", "ignore").assert_outcomes(passed=1)


@pytest.mark.slow
def test_the_async_client_says_that_it_cannot_run_with_trio(project: pytest.Pytester) -> None:
    project.makepyfile(
        """
        import pytest

        @pytest.mark.anyio
        @pytest.mark.parametrize("anyio_backend", ["asyncio", "trio", ("trio", {})])
        async def test_put(async_etcd_client):
            await async_etcd_client.put("a", "1")
        """
    )
    result = project.runpytest_subprocess()
    result.assert_outcomes(passed=1, errors=2)
    result.stdout.fnmatch_lines("*async_etcd_client needs asyncio. Define a fixture*")


def test_a_module_may_override_the_member(project: pytest.Pytester) -> None:
    project.makepyfile(OWN_MEMBER)
    project.runpytest_subprocess().assert_outcomes(passed=1)


@pytest.mark.slow
def test_a_shared_cluster_with_xdist(project: pytest.Pytester) -> None:
    """Each worker has a member or cluster of its own."""
    project.makeconftest(FLAGS)
    project.makepyfile(test_one=CLUSTER, test_two="def test_other(etcd_client): etcd_client.put('a', '1')")
    project.runpytest_subprocess("-n", "2", "--dist", "loadfile").assert_outcomes(passed=4)


@pytest.mark.slow
def test_tests_with_other_flags_get_another_member(project: pytest.Pytester) -> None:
    usual = "def test_usual(etcd_client): etcd_client.put('a', bytes(2000))"
    project.makepyfile(test_a=usual, test_b=OTHER_FLAGS, test_c=usual)
    project.runpytest_subprocess().assert_outcomes(passed=3)


@pytest.mark.slow
def test_the_next_run_loads_the_server_sooner(project: pytest.Pytester) -> None:
    project.makeini("[pytest]\naddopts = -p no:asyncio -W error")
    project.makepyfile(test_used="def test_one(etcd): pass", test_other=UNUSED)
    project.runpytest_subprocess("test_used.py").assert_outcomes(passed=1)
    project.runpytest_subprocess("test_other.py").assert_outcomes(failed=1)


def test_the_plugin_costs_nothing_without_its_fixtures(project: pytest.Pytester) -> None:
    project.makepyfile(UNUSED)
    project.runpytest_subprocess().assert_outcomes(passed=1)


def test_a_lease_that_a_follower_has_not_applied_is_removed() -> None:
    with Shared(partial(Cluster, 3)) as shared:
        for _ in range(3):  # the calls that remove the data go to each member in turn
            cluster = shared.fresh()
            leader = cluster.leader()
            client = leader.client()
            assert not client.call(
                "Lease/LeaseLeases", pb.LeaseLeasesRequest(), pb.LeaseLeasesResponse
            ).leases
            for member in cluster.members:
                if member is not leader:
                    member.set_failpoint("beforeApplyOneEntryNormal", "1*sleep(500)")
            client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=600), pb.LeaseGrantResponse)


def test_a_lease_whose_grant_has_timed_out_is_removed() -> None:
    with Shared(Member) as shared:
        for _ in range(4):
            member = shared.fresh()
            client = shared.client
            client.put("after", "the grant")
            assert not client.call(
                "Lease/LeaseLeases", pb.LeaseLeasesRequest(), pb.LeaseLeasesResponse
            ).leases
            member.pause()
            with pytest.raises(EtcdError):
                client.with_timeout(0.05).lease(600).grant()


def test_a_killed_member_without_a_majority_is_replaced() -> None:
    with Shared(Member) as shared:
        first = shared.fresh()
        shared.client.members.add("http://127.0.0.1:1")
        killed = first.pid
        first.kill()
        assert shared.fresh() is not first
        assert first.pid == killed, "a start of the old one would fail after a minute"


@pytest.mark.parametrize("flag", ["data-dir", "wal_dir"])
def test_kept_data_is_refused(flag: str) -> None:
    with Shared(Member) as shared, pytest.raises(ValueError, match=f"cannot set {flag.replace('_', '-')}"):
        shared.fresh({flag: "kept"})


def test_the_clients_of_a_test_end_before_the_next_one() -> None:
    with Shared(Member) as shared:
        own, common = shared.fresh().client(), shared.client
        own.put("a", "1")
        shared.fresh()
        assert own.closed
        assert not common.closed


def test_pytest_does_not_compile_the_client_again(pytester: pytest.Pytester) -> None:
    pytester.makeini(INI)
    pytester.makeconftest("import kvorum.client.asynchronous")
    pytester.makepyfile("""
        import kvorum.client.asynchronous

        def test_loader():
            assert type(kvorum.client.asynchronous.__loader__).__name__ == "SourceFileLoader"
    """)
    pytester.runpytest_subprocess().assert_outcomes(passed=1)
