"""The alerts and the dashboard in deploy/monitoring are valid, and use metrics that members have."""

import json
import re
import subprocess
from urllib.request import urlopen

import pytest
import yaml

from kvorum.embed import Cluster
from tests.support import peers
from tests.system.deploy.files import DEPLOY
from tests.system.docs.pages import blocks, page

pytestmark = pytest.mark.long

FILES = DEPLOY / "monitoring"
GUIDE = page("docs/operating/monitoring.md")
RULES = yaml.safe_load((FILES / "alerts.yml").read_text())["groups"][0]["rules"]
PANELS = json.loads((FILES / "dashboard.json").read_text())["panels"]
TARGETS = [target for panel in PANELS for target in panel["targets"]]

SERIES = {
    "up": ("1+0", "0+0"),
    "etcd_server_has_leader": ("1+0", "0+0"),
    'etcd_network_known_peers Remote="a"': ("1+0", "1+0"),
    'etcd_network_known_peers Remote="b"': ("0+0", "1+0"),
    "kvorum_peer_link_broken": ("0+0", "1+0"),
    "kvorum_fault_tolerance": ("1+0", "0+0"),
    "etcd_server_leader_changes_seen_total": ("9+0", "9+1"),
    'grpc_server_handled_total grpc_type="unary",grpc_code="OK"': ("0+100", "0+100"),
    'grpc_server_handled_total grpc_type="unary",grpc_code="Unavailable"': ("0+1", "0+5"),
    'grpc_server_handled_total grpc_type="bidi_stream",grpc_code="Unavailable"': ("0+50", "0+0"),
    'etcd_disk_wal_fsync_duration_seconds_bucket le="0.128"': ("0+100", "0+90"),
    'etcd_disk_wal_fsync_duration_seconds_bucket le="0.512"': ("0+100", "0+100"),
    'etcd_disk_wal_fsync_duration_seconds_bucket le="+Inf"': ("0+100", "0+100"),
    "etcd_server_proposals_committed_total": ("3000+9", "3000+9"),
    "etcd_server_proposals_applied_total": ("2990+9", "0+9"),
    "etcd_mvcc_db_total_size_in_use_in_bytes": ("120+0", "120+0"),
    "kvorum_quota_used_bytes": ("70+0", "96+0"),
    'kvorum_problem kind="quota-live-data",instance="other"': ("0+0", "1+0"),
    "etcd_server_quota_backend_bytes": ("100+0", "100+0"),
    'kvorum_memory_pool_used_bytes pool="responses"': ("70+0", "95+0"),
    'kvorum_memory_pool_limit_bytes pool="responses"': ("100+0", "100+0"),
    'kvorum_memory_pool_used_bytes pool="raft_log"': ("95+0", "0+0"),
    'kvorum_memory_pool_limit_bytes pool="raft_log"': ("100+0", "100+0"),
    "kvorum_memory_pool_closed_connections_total": ("3+0", "0+1"),
    "kvorum_archive_lag_seconds": ("4+0", "4+60"),
    'kvorum_problem kind="archive-snapshot"': ("0+0", "1+0"),
    'kvorum_problem kind="damage"': ("0+0", "1+0"),
    'kvorum_problem kind="scrub-overdue"': ("0+0", "1+0"),
    'kvorum_problem kind="join"': ("0+0", "1+0"),
    'kvorum_problem kind="repair-limit"': ("0+0", "1+0"),
    'kvorum_problem kind="history"': ("0+0", "1+0"),
    'kvorum_problem kind="directory"': ("0+0", "1+0"),
    'kvorum_problem kind="certificate-expiry"': ("0+0", "1+0"),
    'kvorum_problem kind="certificate-expiry-imminent"': ("0+0", "1+0"),
    'kvorum_problem kind="client-certificate-expiry"': ("0+0", "1+0"),
    "kvorum_recent_repairs": ("1+0", "2+0"),
    "kvorum_audit_lost_lines_total": ("3+0", "0+1"),
    "process_cpu_seconds_total": ("0+30", "0+59"),
    "process_open_fds": ("70+0", "90+0"),
    "process_max_fds": ("100+0", "100+0"),
}
"""The first value and the growth per minute, at a healthy member and at one that has every fault."""


def promtool(*arguments):
    done = subprocess.run([peers.program("promtool"), *arguments], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_the_configuration_loads_the_rules():
    assert f"{len(RULES)} rules found" in promtool("check", "config", FILES / "prometheus.yml")


def test_each_alert_fires_only_for_the_faulty_cluster(tmp_path):
    series = []
    for selector, (healthy, faulty) in SERIES.items():
        name, _, labels = selector.partition(" ")
        for job, values in (("kvorum-healthy", healthy), ("kvorum", faulty), ("another-program", faulty)):
            series.append({"series": f'{name}{{job="{job}",{labels}}}', "values": f"{values}x70"})
    firing = {
        "expr": 'count by (job, alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "70m",
        "exp_samples": [
            {"labels": f'{{job="kvorum",alertname="{rule["alert"]}"}}', "value": 1}
            for rule in RULES
            if rule["alert"] != "KvorumClusterMissing"  # test_missing_targets.py has clusters without series
        ],
    }
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [firing]}
    file = tmp_path / "test.yml"
    file.write_text(yaml.safe_dump({"rule_files": [str(FILES / "alerts.yml")], "tests": [test]}))
    assert "SUCCESS" in promtool("test", "rules", file)


JOINING = {"etcd_server_has_leader": "0x15", "kvorum_member_joining": "1x15", "kvorum_problem join": "1x15"}
"""What a member without a node exposes."""
LEADING = {"etcd_server_has_leader": "1x15"}
REPAIRED = {
    "kvorum_auto_repair_enabled": "1x15",
    "kvorum_problem damage": "0 1 1 stale _ 0x10",
    "kvorum_problem join": "0 0 0 1 1 0x10",
    "kvorum_member_joining": "0 0 0 1 1 1 0x9",
    "etcd_server_has_leader": "1 1 1 0 0 1x10",
    "kvorum_recent_repairs": "0 0 0 0 1x11",
}
DAMAGED = {
    "kvorum_auto_repair_enabled": "1x15",
    "kvorum_problem damage": "1x15",
    "kvorum_problem repair": "1x15",
}
QUOTA = {"etcd_server_quota_backend_bytes": "100x15"}
LIVE = QUOTA | {"kvorum_problem quota-live-data": "1x15"}
STORIES = [
    (QUOTA | {"kvorum_quota_used_bytes": "70 70 99 70x12"}, LEADING, []),
    (QUOTA | {"kvorum_quota_used_bytes": "89x15"}, LEADING, ["QuotaUseHigh"]),
    (QUOTA | {"kvorum_quota_used_bytes": "70x11 99x3"}, LEADING, ["QuotaUseHigh"]),
    (QUOTA | {"kvorum_quota_used_bytes": "96x15"}, LEADING, ["QuotaUseHigh", "DatabaseAlmostFull"]),
    (LIVE | {"kvorum_quota_used_bytes": "94x15"}, LEADING, ["LiveDataHigh"]),
    (
        LIVE | {"kvorum_problem quota-live-data-critical": "1x15"},
        LEADING,
        ["LiveDataHigh", "DatabaseAlmostFull"],
    ),
    ({"kvorum_quota_alarm": "1x15"}, LEADING, ["DatabaseAlmostFull"]),
    (REPAIRED, LEADING, []),
    (JOINING, LEADING, ["RepairStuck"]),
    (JOINING, {}, ["RepairStuck", "NoLeader"]),
    (JOINING | {"kvorum_problem repair-limit": "1x15"}, LEADING, ["RepairStuck", "RepairLimit"]),
    (DAMAGED, LEADING, ["RepairStuck"]),
    ({"kvorum_problem history": "1x15"}, LEADING, ["TwoHistories"]),
    ({"kvorum_problem directory": "1x15"}, LEADING, ["DirectoryReplaced"]),
    ({"kvorum_problem certificate-expiry": "1x15"}, LEADING, ["CertificateExpiresSoon"]),
    ({"kvorum_problem revocation-list-expiry": "1x15"}, LEADING, ["Problem"]),
    ({"kvorum_problem peers-file": "1x15"}, LEADING, ["Problem"]),
    ({"kvorum_problem remove-member": "1x15"}, LEADING, ["Problem"]),
]
"""The series of a member and of its peer, and all alerts that fire within 15 minutes."""


def test_each_story_fires_its_alerts_and_no_others(tmp_path):
    tests = []
    for member, peer, alerts in STORIES:
        series = []
        for instance, metrics in (("member", member), ("peer", peer)):
            for selector, values in ({"up": "1x15"} | metrics).items():
                name, _, kind = selector.partition(" ")
                labels = f'job="kvorum",instance="{instance}"' + (f',kind="{kind}"' if kind else "")
                series.append({"series": f"{name}{{{labels}}}", "values": values})
        fired = {
            "expr": 'max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[20m]))',
            "eval_time": "15m",
            "exp_samples": [{"labels": f'{{alertname="Kvorum{name}"}}', "value": 1} for name in alerts],
        }
        tests.append({"interval": "1m", "input_series": series, "promql_expr_test": [fired]})
    file = tmp_path / "test.yml"
    file.write_text(yaml.safe_dump({"rule_files": [str(FILES / "alerts.yml")], "tests": tests}))
    assert "SUCCESS" in promtool("test", "rules", file)


def test_the_queries_of_the_dashboard_parse(tmp_path):
    rules = [
        {"record": f"query{number}", "expr": target["expr"].replace("$__rate_interval", "1m")}
        for number, target in enumerate(TARGETS)
    ]
    file = tmp_path / "rules.yml"
    file.write_text(yaml.safe_dump({"groups": [{"name": "dashboard", "rules": rules}]}))
    assert f"{len(TARGETS)} rules found" in promtool("check", "rules", file)


@pytest.fixture(scope="module")
def scrape(tmp_path_factory):
    archive = tmp_path_factory.mktemp("archive").as_uri()
    with (
        Cluster(2, auto_repair=True, auto_compaction_near_quota=True, archive_url=archive) as cluster,
        cluster.client() as client,
    ):
        client.put("key", "value")
        with urlopen(f"{cluster.endpoints[0]}/metrics", timeout=60) as response:
            return response.read().decode() + "up 1\n"  # Prometheus adds this metric, and the label job


def test_no_panel_of_an_idle_member_has_a_series_without_data(scrape, tmp_path):
    """The quantile of no observations is NaN, the only value that differs from itself."""
    series = [
        {"series": f'{name}{{job="$job",{labels}}}', "values": f"{value}x5"}
        for name, labels, value in re.findall(r"^(\w+)(?:\{(.*)\})? (\S+)$", scrape, re.MULTILINE)
    ]
    queries = [target["expr"].replace("$__rate_interval", "4m") for target in TARGETS]
    checks = [{"expr": f"({query}) != ({query})", "eval_time": "5m", "exp_samples": []} for query in queries]
    file = tmp_path / "test.yml"
    test = {"interval": "1m", "input_series": series, "promql_expr_test": checks}
    file.write_text(yaml.safe_dump({"tests": [test]}))
    assert "SUCCESS" in promtool("test", "rules", file)


def test_a_scrape_has_the_metrics_and_labels_of_all_queries(scrape):
    for query in (*RULES, *TARGETS):
        selectors = re.findall(r"(\w+)\{job[^,}]+([^}]*)\}", query["expr"])
        assert selectors, query
        for name, matchers in selectors:
            samples = "".join(re.findall(rf"^{name}[ {{].*", scrape, re.MULTILINE))
            assert samples, name
            for label, values in re.findall(r'(\w+)[=!~]+"(.*?)"', matchers):
                assert all(f'{label}="{value}"' in samples for value in values.split("|")), query


def test_the_guide_shows_the_files():
    assert re.findall(r"^\| `(Kvorum\w+)`", GUIDE, re.MULTILINE) == [rule["alert"] for rule in RULES]
    (shown,) = (block.text for block in blocks(GUIDE) if block.language == "yaml")
    assert shown in (FILES / "prometheus.yml").read_text()
