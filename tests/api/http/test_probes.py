"""The probes of a member that has no quorum, or whose disk hangs, and ``/stopz``."""

from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import closing, suppress

import pytest

from tests.proxy.support import ask
from tests.support.cluster import Cluster
from tests.support.ports import free_port
from tests.support.process import Member, etcd37, kvorum
from tests.support.waiting import wait_until

WITHOUT_A_QUORUM = {
    "/livez": (200, b"ok\n"),
    "/metrics": (200, b"etcd_server_has_leader 0"),
    "/health": (503, b"RAFT NO LEADER"),
    "/health?exclude=NOSPACE&serializable=true": (200, b'"health":"true"'),
    "/readyz?exclude=linearizable_read": (200, b"ok\n"),
    "/readyz": (503, b"[-]linearizable_read failed"),
}


@pytest.mark.long
@pytest.mark.parametrize("program", [kvorum, etcd37])
def test_a_member_that_waits_for_a_quorum_is_alive_but_not_ready(program, tmp_path):
    url = f"http://127.0.0.1:{free_port()}"
    first = Member(program(), tmp_path / "a", name="a", flags=[f"--listen-metrics-urls={url}"])
    second = Member(program(), tmp_path / "b", name="b")
    first.initial_cluster = second.initial_cluster = f"a={first.peer_url},b={second.peer_url}"
    with first.start(wait=False):
        first.wait_log("serving metrics")
        assert ask(f"{url}/livez", timeout=60)[0] == 200
        with second:
            first.wait_ready()
            assert ask(f"{url}/readyz", timeout=60)[0] == 200
            first.kill()
            second.kill()
        first.start(wait=False).wait_log("became pre-candidate")
        first.wait_log("serving metrics")
        for path, (expected, text) in WITHOUT_A_QUORUM.items():
            status, body, _ = ask(url + path, timeout=60)
            assert (status, text in body) == (expected, True), (path, body)
        first.kill()


@pytest.mark.long
def test_a_lone_member_is_not_ready_while_its_sync_hangs(tmp_path):
    failpoints = f"127.0.0.1:{free_port()}"
    with Member(kvorum(), tmp_path / "m", env={"GOFAIL_HTTP": failpoints}) as member:
        assert ask(f"{member.url}/readyz", timeout=60)[0] == 200
        ask(f"http://{failpoints}/raftBeforeSave", "PUT", b'sleep("600s")', timeout=60)
        try:
            with pytest.raises(TimeoutError):
                ask(f"{member.url}/v3/kv/put", "POST", b'{"key": "YQ=="}', timeout=0.2)
            wait_until(
                lambda: ask(f"http://{failpoints}/raftBeforeSave/count")[1] != b"0", "the sync to hang"
            )
            for path in ("/readyz", "/health"):
                with suppress(TimeoutError):  # the member answers 503 after the request timeout
                    assert ask(member.url + path, timeout=0.5)[0] == 503
            for path in ("/livez", "/health?serializable=true"):
                assert ask(member.url + path, timeout=60)[0] == 200
        finally:
            member.kill()


@pytest.mark.long
def test_stopz_waits_until_the_others_have_a_quorum(tmp_path):
    cluster = Cluster(tmp_path)
    with closing(cluster), ThreadPoolExecutor() as pool:
        cluster.form([kvorum()] * 3)
        leader, (follower, absent) = cluster.wait_leader(), cluster.followers()
        assert ask(f"{leader.url}/stopz?wait=60", timeout=90)[0] == 200
        for wait in ("soon", "-1", "86401", "9" * 5000):
            assert ask(f"{leader.url}/stopz?wait={wait}")[0] == 400
        absent.kill()
        for member in (leader, follower):
            wait_until(lambda url=member.url: ask(f"{url}/stopz")[0] == 503)
        delayed = pool.submit(ask, f"{follower.url}/stopz?wait=120", timeout=150)
        follower.wait_log("delaying the response to /stopz")
        assert not delayed.done()
        absent.start()
        assert delayed.result()[0] == 200
        absent.kill()
        follower.kill()
        assert ask(f"{leader.url}/stopz?wait=60", timeout=90)[0] == 200, "there is no quorum to lose"


@pytest.mark.long
def test_terminating_members_do_not_wait_for_each_other(tmp_path):
    cluster = Cluster(tmp_path)
    with ThreadPoolExecutor() as pool, closing(cluster):
        cluster.form([kvorum()] * 2)
        first, second = cluster.members
        delayed = pool.submit(ask, f"{first.url}/stopz?wait=60&terminating=true", timeout=90)
        first.wait_log("delaying the response to /stopz")
        assert ask(f"{second.url}/stopz?wait=2", timeout=90)[0] == 503, "a script may still keep this one"
        assert not delayed.done()
        last = pool.submit(ask, f"{second.url}/stopz?wait=60&terminating=true", timeout=90)
        for answer in as_completed(hooks := {delayed: first, last: second}):
            assert answer.result()[0] == 200
            hooks[answer].kill()
