"""An operator who follows the first finding that names something to do, and then runs doctor again.

Commands are pasted as printed. Work on a host is done only if the advice names it (``Step``).
"""

import re
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path

import grpc

from tests.diagnosis.advice import paste
from tests.support import process
from tests.support.waiting import WaitError, wait_until
from tests.system.verdicts.truth import contents, measure

EXPORT = "export.jsonl"
_ROUNDS = 4
_SETTLING_SECONDS = 10


def follow(site, report, story):
    """Follow the advice, and add all that happens to ``story``. Raises AssertionError if the remedy fails."""
    pasted = []
    for _ in range(_ROUNDS):
        has_acted = any(_act(site, finding, pasted, story) for finding in report["findings"])
        if not (left := _what_is_left(site, _SETTLING_SECONDS * has_acted)):
            return _check_writes(site)
        if not has_acted:
            break
        story.append(report := site.doctor())
    raise AssertionError(f"after the advice, {left[0]}")


def _act(site, finding, pasted, story):
    steps = [one for one in site.steps if re.search(one.words, finding["advice"], re.I)]
    site.steps = [one for one in site.steps if one not in steps]
    commands = finding["commands"]
    if commands in pasted or any(one.when == "instead" for one in steps):
        commands = []
    pasted.append(commands)
    site.advice = f"{finding['evidence']} {finding['advice']}"
    story += [f"by hand, {one.when}: {one.words}" for one in steps]
    for step in steps:
        if step.when != "after":
            step.act()
    for command in commands:
        story.append(f"$ {command}")
        story.append(output := paste([*site.profile, command], typed=b"y\n", directory=site.home))
        if settings := dict(re.findall(r'^(ETCD_\w+)="(.*)"', output, re.M)):
            _start_added(site, settings)
    for step in steps:
        if step.when == "after":
            step.act()
    return bool(steps or commands)


def _start_added(site, settings):
    (member,) = [one for one in site.members if one.peer_url == settings["ETCD_INITIAL_ADVERTISE_PEER_URLS"]]
    start_empty(member, settings["ETCD_INITIAL_CLUSTER"])


def rejoin(site, kept, others):
    """Add members to the side that is kept, with empty data directories."""
    for member in others:
        member.kill()
    client = site.cluster.client(kept[0])
    for member in others:
        site.write(kept[0])
        for listed in client.member_list().members:
            if listed.name == member.name:
                client.member_remove(listed.ID)
        added = client.member_add(member.peer_url, learner=True)
        names = [f"{one.name or member.name}={one.peerURLs[0]}" for one in added.members]
        start_empty(member, ",".join(names))
        site.cluster.promote(added.member.ID, through=kept[0])


def start_empty(member, initial_cluster):
    member.kill()
    shutil.rmtree(member.data_dir, ignore_errors=True)
    member.initial_cluster, member.initial_cluster_state = initial_cluster, "existing"
    member.start()


def _what_is_left(site, seconds):
    left = ["no measurement has succeeded"]

    def is_well():
        with suppress(grpc.RpcError):
            truth = measure(site)
            left[:] = truth.failures + truth.risks
        return not left

    with suppress(WaitError):
        wait_until(is_well, "recovery", seconds, 1)
    return left


def _check_writes(site):
    saved = set()
    if site.has_two_histories:
        saved = saved.union(*(_keys_of_backup(site, path) for path in site.home.iterdir()))
    expected = (site.acknowledged - saved) | site.essential
    for endpoint in site.given:
        lost = expected - contents(site, endpoint)
        assert not lost, f"{endpoint} has lost {len(lost)} acknowledged writes"


def _keys_of_backup(site, path):
    """Return what a new member serves from a snapshot or an export."""
    member = process.Member(process.kvorum(), Path(tempfile.mkdtemp(dir=site.directory)) / "data")
    try:
        if path.name == EXPORT:
            paste([f"kvorumctl --endpoints={member.start().url} import < {path}"])
        else:
            restore(path, member)
            member.start()
        return contents(site, member.endpoint)
    finally:
        member.kill()


def restore(snapshot, member, flag=""):
    shutil.rmtree(member.data_dir, ignore_errors=True)
    cluster = f"--initial-cluster={member.initial_cluster} --initial-advertise-peer-urls={member.peer_url}"
    own = f"--data-dir={member.data_dir} --name={member.name}"
    paste([f"kvorumutl snapshot restore {snapshot} {own} {cluster} {flag}"])
