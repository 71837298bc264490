"""Accidents, exhausted limits and wrong settings in a cluster that has one history."""

import time
from contextlib import ExitStack, suppress
from functools import partial

import grpc
import pytest

from tests.support.ports import free_port
from tests.support.process import kvorum
from tests.support.waiting import wait_until
from tests.system.faults.test_disk import limited
from tests.system.repair.support import flip, wipe
from tests.system.verdicts.remedy import rejoin, restore
from tests.system.verdicts.truth import contents, watch

START = r"\bstart (it|the members|those)"
_FIX_CLIENT = r"(find|fix|restart|stop|check whether) (the|that|this) (client|program)"


def settle():
    """Let a fault outlast the 5 s after which peers give up a connection. No event can replace this."""
    time.sleep(7)


def killed(site, count=1):
    for member in site.form()[:count]:
        member.kill()
    settle()
    site.if_advised(START, site.cluster.heal, "instead" if count == 1 else "before")


def paused(site):
    site.form()[0].pause()
    settle()
    site.if_advised("whether it is paused", site.cluster.heal, "instead")


def wiped(site):
    wipe(site.form()[-1])
    settle()


def damaged(site):
    member = site.form()[-1]
    member.restart()  # so that the values are read from the file
    flip(member)
    with pytest.raises(grpc.RpcError):
        contents(site, member.endpoint)


def restored_on_one_host(site):
    leader, _, member = site.form()
    site.ctl(leader, "snapshot", "save", site.directory / "backup")
    site.write(member)
    member.kill()
    restore(site.directory / "backup", member)
    member.start(wait=False)
    settle()
    site.if_advised("Procedure replace-member", partial(rejoin, site, [leader], [member]), "instead")


def out_of_space(site, *, is_live, program=kvorum):
    members = site.form([program] * 3, ["--quota-backend-bytes=2000000"])
    with site.client(members[0].endpoint) as client, suppress(grpc.RpcError):
        write = partial(site.put, client) if is_live else partial(client.put, b"other")
        for _ in range(2000):
            write(bytes(50_000))
    if is_live:
        enlarge = partial(site.restart, *members, flags=("--quota-backend-bytes=100000000",))
        site.if_advised("(raise|larger|higher) --quota-backend-bytes", enlarge, "before")


def _leaking(site, leak, work):
    """Run a client that keeps leaking, until the advice is to stop it."""
    site.applications["the leaking client"] = work
    site.keep_doing(lambda: site.applications and work(), 0.5)
    site.if_advised(_FIX_CLIENT, lambda: (site.applications.clear(), leak()))


def watch_leak(site):
    (member,) = site.form([kvorum], [f"--memory-budget-bytes={32 << 20}"])
    client, streams = site.enter_context(site.client(member.endpoint)), []

    def leak(count=20):
        streams.append(responses := watch(client, (b"leak/%d" % n for n in range(count)), None))
        refused = sum(next(responses).canceled for _ in range(count))
        assert not refused, "its watches are refused"

    with suppress(AssertionError):
        for _ in range(200):
            leak(1000)
    _leaking(site, lambda: [one.cancel() for one in streams], leak)


def connection_leak(site):
    (member,) = site.form([partial(limited, "--files=250:250")])
    held = site.enter_context(ExitStack())

    def leak():
        responses = watch(held.enter_context(site.client(member.endpoint)), [b"leak"], 600)
        held.callback(responses.cancel)
        next(responses)

    with suppress(grpc.RpcError):
        for _ in range(250):
            leak()
    _leaking(site, held.close, leak)


def timeouts(site, sync_seconds, deadline_seconds):
    """Make each write take longer than its client waits."""
    (member,) = site.form([kvorum])
    member.restart(failpoints=f"wal_before_fsync=sleep({sync_seconds})")
    client, attempts = site.enter_context(site.client(member.endpoint, deadline_seconds)), []
    site.applications["the impatient client"] = partial(site.put, client)
    site.keep_doing(lambda: attempts.append(1) or site.put(client), 0.1)
    wait_until(lambda: len(attempts) * (deadline_seconds + 0.1) > 6.5, "the timeouts")
    site.if_advised("timeout|deadline", partial(setattr, client, "timeout_seconds", 5))
    site.if_advised("disk", member.restart)


def dead_endpoint(site):
    site.form()
    site.unused = [f"127.0.0.1:{free_port()}"]
    site.if_advised("endpoint|address", site.unused.clear, "instead")


def endpoint_of_another_cluster(site):
    site.form()
    (foreign,) = site.configure([kvorum])
    site.callback(foreign.start().kill)

    def correct():
        site.members.remove(foreign)
        site.acknowledged -= contents(site, foreign.endpoint)  # the other cluster keeps these

    site.if_advised("correct|remove", correct)


def wrong_advertised_url(site):
    leader, _, member = site.form()
    site.restart(member, flags=(f"--advertise-client-urls=http://127.0.0.1:{free_port()}",))
    site.endpoints = [leader.endpoint]
    correct = partial(site.restart, member, flags=(f"--advertise-client-urls={member.url}",))
    site.if_advised("--advertise-client-urls", correct, "before")


def never_started(site, *, learner):
    """Add a member and do not start it. The voter's host exists, but the learner's does not."""
    site.endpoints = [one.endpoint for one in site.form()]
    member = site.cluster.announce(kvorum(), learner=learner)
    if learner:
        site.members.remove(member)
    else:
        site.if_advised(START, member.start, "instead")


def downgrade_left_enabled(site):
    leader, *_ = site.form()
    settle()
    site.ctl(leader, "downgrade", "enable", "3.6")
