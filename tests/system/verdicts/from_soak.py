"""The accidents of the soak's repair scenario, in a cluster with TLS and passwords."""

import random
from functools import partial

from kvorum.proto import rpc_pb2 as pb
from tests.support.clients.load import Load
from tests.support.process import kvorum
from tests.system.faults.soak.accidents import EVENTS, Round
from tests.system.faults.soak.repairs import FLAGS, REPAIR
from tests.system.repair.support import listing
from tests.system.verdicts.accidents import START, settle
from tests.system.verdicts.healthy import use_tls
from tests.system.verdicts.remedy import start_empty

_PASSWORD = "secret"
_SEED = 1


def with_passwords(site, programs=(kvorum,) * 3, *, auto_repair=True):
    """Form a cluster whose operator needs root's password, because their certificate names no user."""
    authority, _, stranger = use_tls(site)
    members = site.form(programs, [one for one in FLAGS if auto_repair or one not in REPAIR])
    site.ctl(members[0], "user", "add", f"root:{_PASSWORD}")
    site.ctl(members[0], "auth", "enable")
    site.ctl_flags = (*authority.ctl_flags(stranger), "--user=root")
    site.profile = [f"export ETCDCTL_PASSWORD={_PASSWORD}"]
    site.applications |= {f"a login at {one.name}": partial(_log_in, site, one) for one in members}
    return members


def _log_in(site, member):
    request = pb.AuthenticateRequest(name="root", password=_PASSWORD)
    with site.client(member.endpoint) as client:
        client.call("etcdserverpb.Auth/Authenticate", request, pb.AuthenticateResponse)


def _round(site):
    return Round(site.cluster, Load(site.cluster, _SEED, workers=1), random.Random(_SEED))


def repaired(site, event):
    """Play a round of the soak under load, until self-repair has restored full strength."""
    with_passwords(site)
    now = _round(site)
    with now.load.running(0.02):
        now.play(event)
        now.settle()
    replaced = [one for one in site.members if site.cluster.id_of(one) != now.ids[one]]
    assert replaced, "the staging has failed: no member was repaired"
    site.true_warnings = [("warning", "repaired", one.name) for one in replaced]
    settle()


def not_repaired(site, event):
    first, _, member = with_passwords(site, auto_repair=False)
    old_id = site.cluster.id_of(member)
    EVENTS[event](_round(site), member)
    settle()

    def replace():
        site.ctl(first, "member", "remove", f"{old_id:x}")
        site.ctl(first, "member", "add", member.name, f"--peer-urls={member.peer_url}")
        start_empty(member, listing(site.members))

    if member.running:  # it waits, and doctor repeats its advice, which has no commands to paste
        site.if_advised("Procedure replace-member", replace, "instead")


def repair_without_quorum(site):
    """Wipe a member while another is down, so that self-repair has to wait for the operator."""
    leader, down, wiped = with_passwords(site)
    now = _round(site)
    down.kill()
    site.write(leader)  # after the wipe, only the leader has this write
    EVENTS["wipe"](now, wiped)
    settle()
    site.if_advised(START, lambda: (down.start(), site.write(wiped)), "before")
