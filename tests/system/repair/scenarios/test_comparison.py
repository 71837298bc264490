"""An operator is no worse off with self-repair than without it."""

import sys
from contextlib import closing

import pytest

from tests.support import process
from tests.support.cluster import Cluster
from tests.system.operating.support import slow
from tests.system.repair.scenarios.site import Site
from tests.system.repair.scenarios.table import SCENARIOS
from tests.system.repair.support import FAST, ONLY_REPAIR
from tests.system.upgrades.old_releases import release

pytestmark = pytest.mark.long


def run(scenario, program, directory, flags, refusals):
    directory.mkdir()
    with closing(Cluster(directory, flags)) as cluster:
        site = Site(cluster, program, refusals)
        try:
            scenario.play(site)
        finally:  # pytest shows this if the test fails
            sys.stderr.write(f"=== {directory.name}: {site.seen}\n{cluster.tails()}\n")
    return site.seen


def faults(scenario, program, directory):
    """Run a scenario twice, and yield what is wrong with the run that has self-repair."""
    refusals = {scenario.refusal.step: scenario.refusal.logged} if scenario.refusal else {}
    repairing = run(scenario, program, directory / "with", ONLY_REPAIR, refusals)
    control = run(scenario, program, directory / "without", FAST, refusals)
    assert repairing.keys() == control.keys()
    assert any(seen.serves for seen in control.values()), "the scenario compares nothing"
    for (step, name), seen in repairing.items():
        if seen.lost:
            yield f"{step}: {name} has lost {sorted(seen.lost)}"
        if seen.foreign:
            yield f"{step}: {name} serves another cluster's {sorted(seen.foreign)}"
        if seen.serves and control[step, name].is_removed:
            yield f"{step}: {name} serves a history that stops without self-repair"
        if control[step, name].serves and not seen.serves:
            yield f"{step}: {name} serves only without self-repair"
        if step in refusals and (seen.serves or control[step, name].serves):
            yield f"{step}: {name} does not refuse"


@pytest.mark.parametrize("name", [name if row.runs_in_ci else slow(name) for name, row in SCENARIOS.items()])
def test_self_repair_does_no_harm_when(name, tmp_path):
    assert list(faults(SCENARIOS[name], process.kvorum(), tmp_path)) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commit", "name", "fault"),
    [
        ("c3410197", "a_removed_host_gets_a_cluster_of_its_own", "serves another cluster's"),
        ("c3410197", "the_copy_of_a_drill_boots_beside_an_idle_cluster", "serves another cluster's"),
        ("c3410197", "all_addresses_change_and_a_member_is_forced", "serves only without"),
        ("5d9a5a87", "a_partition_heals_after_a_forced_start", "serves a history that stops"),
    ],
)
def test_the_comparison_finds_the_known_faults_of_a_release(commit, name, fault, tmp_path):
    assert fault in "\n".join(faults(SCENARIOS[name], release(commit), tmp_path))
