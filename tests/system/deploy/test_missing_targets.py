"""The alerts for members whose series vanish, as those of a pod that is Pending do."""

import pytest
import yaml

from tests.system.deploy.helm.chart import CHART, helm
from tests.system.deploy.test_monitoring import FILES, promtool

pytestmark = pytest.mark.long

END = 40
"""The last minute of each story."""
ALWAYS = range(END + 1)
AT_FIRST = range(10)
JOB, OTHER_JOB = "kvorum/shop/kvorum", "kvorum/bank/kvorum"


def series_of(job, pods, removed_at=END + 1):
    """Return the series of pods that each run in some minutes. The leader removes those that have left."""

    def is_member(pod, minute):
        return minute < removed_at or minute in pod

    def has_leader(minute):
        return 2 * sum(minute in pod for pod in pods) > sum(is_member(pod, minute) for pod in pods)

    series = []
    for number, pod in enumerate(pods):
        metrics = {"up{": [1] * len(ALWAYS), "etcd_server_has_leader{": list(map(has_leader, ALWAYS))}
        for at, peer in enumerate(pods):
            metrics[f'etcd_network_known_peers{{Remote="{at}",'] = [is_member(peer, one) for one in ALWAYS]
        for start, values in metrics.items():
            samples = " ".join(str(int(values[minute])) if minute in pod else "stale" for minute in ALWAYS)
            series.append({"series": f'{start}job="{job}",instance="kvorum-{number}"}}', "values": samples})
    return series


def rules_of_chart(job, replicas):
    settings = f"--set=monitoring.podMonitor=true,monitoring.rules=true,replicas={replicas}"
    rendered = helm("template", "kvorum", CHART, f"--namespace={job.split('/')[1]}", settings)
    (rules,) = (one for one in yaml.safe_load_all(rendered) if one and one["kind"] == "PrometheusRule")
    return rules["spec"]


def check(directory, rule_files, series, alerts, job=JOB):
    """Fail unless these alerts are the only ones that ever fire, and still fire at the end."""
    for number, rules in enumerate(rule_files):
        rules["groups"][0]["name"] += str(number)  # promtool needs unique names
        (directory / f"rules{number}.yml").write_text(yaml.safe_dump(rules))
    label = job and f'job="{job}"'
    expected = [{"labels": f'{{alertname="Kvorum{name}",{label}}}', "value": 1} for name in alerts]
    checks = [
        {"expr": f"count by (job, alertname) ({query})", "eval_time": f"{END}m", "exp_samples": expected}
        for query in ('ALERTS{alertstate="firing"}', 'max_over_time(ALERTS{alertstate="firing"}[1h])')
    ]
    test = {"interval": "1m", "input_series": series, "promql_expr_test": checks}
    (directory / "test.yml").write_text(yaml.safe_dump({"rule_files": ["rules*.yml"], "tests": [test]}))
    assert "SUCCESS" in promtool("test", "rules", directory / "test.yml")


def plain_rules():
    return yaml.safe_load((FILES / "alerts.yml").read_text())


def restarting(count):
    """Return pods of which each is away for two minutes, right after the one before."""
    return [{*ALWAYS} - {10 + 2 * number, 11 + 2 * number} for number in range(count)]


STORIES = {
    "healthy": ([ALWAYS] * 3, []),
    "rolling restart": (restarting(3), []),
    "restart of a single pod": (restarting(1), []),
    "all vanish": ([AT_FIRST] * 3, ["ClusterMissing"]),
    "a single pod vanishes": ([AT_FIRST], ["ClusterMissing"]),
    "a majority vanishes": ([ALWAYS, AT_FIRST, AT_FIRST], ["MemberMissing", "NoLeader"]),
    "one vanishes": ([ALWAYS, AT_FIRST, ALWAYS], ["MemberMissing"]),
    "one is never scheduled": ([ALWAYS, ALWAYS, ()], ["MemberMissing"]),
}


@pytest.mark.parametrize("source", ["chart", "plain"])
@pytest.mark.parametrize("story", STORIES)
def test_only_the_cluster_with_missing_pods_has_alerts(story, source, tmp_path):
    pods, alerts = STORIES[story]
    files = [plain_rules()]
    if source == "chart":
        files = [rules_of_chart(JOB, len(pods)), rules_of_chart(OTHER_JOB, 5)]
    check(tmp_path, files, series_of(JOB, pods) + series_of(OTHER_JOB, [ALWAYS] * 5), alerts)


def test_a_release_whose_pods_were_never_scheduled_has_an_alert(tmp_path):
    files = [rules_of_chart(JOB, 3), rules_of_chart(OTHER_JOB, 3)]
    check(tmp_path, files, series_of(OTHER_JOB, [ALWAYS] * 3), ["ClusterMissing"])


@pytest.mark.parametrize(("pods", "job"), [([], ""), ([AT_FIRST] * 3, JOB)], ids=["never", "vanished"])
def test_the_only_cluster_of_a_prometheus_has_one_alert(pods, job, tmp_path):
    check(tmp_path, [plain_rules()], series_of(JOB, pods), ["ClusterMissing"], job)


@pytest.mark.parametrize(("replicas", "alerts"), [(3, []), (5, ["MemberMissing"])])
def test_the_chart_tells_a_scale_down_from_pods_that_the_leader_has_removed(replicas, alerts, tmp_path):
    series = series_of(JOB, [ALWAYS] * 3 + [AT_FIRST] * 2, removed_at=13)
    check(tmp_path, [rules_of_chart(JOB, replicas)], series, alerts)


def test_the_plain_rules_are_quiet_after_a_scale_down(tmp_path):
    check(tmp_path, [plain_rules()], series_of(JOB, [ALWAYS] * 3 + [AT_FIRST] * 2, removed_at=13), [])
