"""A dashboard finds the same series, whether a feature is on or off."""

from urllib.request import urlopen

from kvorum.features import off
from kvorum.telemetry.metrics import Metric
from tests.support import process

NAMES = {value.name for value in vars(off).values() if isinstance(value, Metric)}


def lines_of(member):
    with urlopen(f"{member.url}/metrics", timeout=20) as page:
        return [line for line in page.read().decode().splitlines() if any(name in line for name in NAMES)]


def test_the_metrics_of_a_feature_that_is_off_are_those_of_an_idle_one(start_member, tmp_path):
    (tmp_path / "limits").write_text("user * requests=1000\n")
    flags = [f"--audit-log={tmp_path}/audit", f"--rate-limits={tmp_path}/limits", "--auto-promote-learners"]
    without = lines_of(start_member(process.kvorum()))
    assert lines_of(start_member(process.kvorum(), flags=flags)) == without
    assert {line.split()[2] for line in without if line.startswith("# TYPE")} == NAMES != set()
