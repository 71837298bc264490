"""What a program learns when its member dies, and what a fork of it may do."""

import asyncio
import logging
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from queue import SimpleQueue

import pytest

from kvorum.client import EtcdError, UnavailableError
from kvorum.embed import LoopMember, Member, StartError
from kvorum.embed.flags import merge_flags
from tests.support.ports import free_port
from tests.support.waiting import wait_until

SECONDS = 120


def errors(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.message for record in caplog.records if record.levelno == logging.ERROR]


@pytest.mark.long
def test_a_death_reaches_threads_tasks_the_log_and_calls(caplog: pytest.LogCaptureFixture) -> None:
    called = SimpleQueue()

    async def kill_from_outside() -> BaseException:
        failure = asyncio.create_task(etcd.failure())
        await asyncio.sleep(0)
        os.kill(etcd.pid, signal.SIGKILL)
        return await failure

    with ThreadPoolExecutor(1) as threads, Member(name="a", on_failure=called.put) as etcd:
        etcd.restart().kill()
        etcd.start()
        assert etcd.wait_failure(0) is None
        assert not errors(caplog)

        waiting = threads.submit(etcd.wait_failure)
        error = asyncio.run(kill_from_outside())
        assert waiting.result(SECONDS) is called.get(timeout=SECONDS) is etcd.wait_failure() is error
        assert error.status == -signal.SIGKILL
        assert errors(caplog) == [str(error)]
        assert "a was ended by SIGKILL" in repr(etcd)
        with pytest.raises(UnavailableError, match="the member a was ended by SIGKILL"):
            etcd.client().with_timeout(0.1).get("key")

        etcd.start().set_failpoint("raftBeforeSave", "panic")
        while etcd.wait_failure(0) is None:
            with suppress(EtcdError):
                etcd.client().with_timeout(0.2).put("key", "value")
        assert "status 2: panic: failpoint panic" in str(etcd.wait_failure())
        etcd.heal()
        waiting = threads.submit(etcd.wait_failure)
    assert waiting.result() is None


@pytest.mark.long
def test_the_callback_can_start_the_member_again() -> None:
    with Member(on_failure=lambda _error: etcd.start()) as etcd:
        etcd.client().put("key", "value")
        killed = etcd.pid
        os.kill(killed, signal.SIGTERM)
        wait_until(lambda: etcd.pid != killed and etcd.ready.is_set(), "it runs again", SECONDS)
        assert etcd.client().get("key").text == "value"


@pytest.mark.long
def test_a_failed_start_for_which_no_call_waits_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    with closing(Member(heartbeat_interval=0)) as etcd:
        assert "--heartbeat-interval must be >0" in str(etcd.start(wait=False).wait_failure(SECONDS))
    assert "--heartbeat-interval must be >0" in errors(caplog)[-1]


@pytest.mark.long
@pytest.mark.parametrize("kind", [Member, LoopMember])
def test_a_removal_is_a_failure(kind: type[Member | LoopMember]) -> None:
    """The removed member is a learner, so that a busy machine causes no election."""
    url, called = f"http://127.0.0.1:{free_port()}", SimpleQueue()

    async def main() -> None:
        async with Member() as leader, leader.async_client() as client:
            added = await client.members.add(url, learner=True)
            listed = f"default=http://{leader.peer_address},late={url}"
            flags = {"listen-peer-urls": url, "initial-cluster": listed, "initial-cluster-state": "existing"}
            async with kind(flags, name="late", on_failure=called.put) as late:
                await client.members.remove(added.id)
                error = await late.failure()
                assert "permanently removed" in str(error)
                assert await asyncio.to_thread(called.get, timeout=SECONDS) is error

    asyncio.run(asyncio.wait_for(main(), SECONDS))


FORK = """
import os, signal, sys
from kvorum.embed import Member

etcd = Member().start()
if not os.fork():
    for call in (etcd.stop, etcd.kill, etcd.restart, etcd.pause, etcd.wait_failure):
        try:
            call()
        except RuntimeError as error:
            assert "is a fork" in str(error)
        else:
            sys.exit(f"{call} has not raised")
    with etcd, etcd.client() as client:
        client.put("child", "1")
    sys.exit()
assert os.wait()[1] == 0
assert etcd.client().get("child")
"""


@pytest.mark.long
def test_a_fork_cannot_stop_the_member_and_the_end_of_the_program_is_no_failure() -> None:
    done = subprocess.run([sys.executable, "-W", "ignore", "-c", FORK], capture_output=True, timeout=SECONDS)
    assert (done.returncode, done.stderr) == (0, b"")


def test_a_member_that_was_never_started_says_so() -> None:
    with closing(Member(name="a")) as etcd:
        assert repr(etcd) == f"<Member 'a' at {etcd.endpoint}: not started>"
        with pytest.raises(StartError, match="never started"):
            etcd.wait_ready()
        with pytest.raises(UnavailableError, match="the embedded member a is: not started"):
            etcd.client().with_timeout(0.01).get("key")


def test_a_mapping_as_a_flag_keeps_its_values() -> None:
    assert merge_flags(None, {"feature_gates": {"A": True, "B": False}}) == {
        "feature-gates": "A=true,B=false"
    }
