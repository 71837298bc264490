"""What Helm renders from the chart, and which values it refuses, without a cluster."""

import json
import re
import subprocess

import pytest
import yaml

from kvorum import __version__
from kvorum.config.sources import load
from kvorum.telemetry.logging import Logger
from tests.support import peers
from tests.system.deploy.files import DEPLOY, instructions
from tests.system.deploy.helm.chart import CHART, EVERYTHING, RefusedError, helm, render

pytestmark = pytest.mark.long


def template(resources):
    (stateful,) = (one for (kind, _), one in resources.items() if kind == "StatefulSet")
    return stateful["spec"]["template"]


def test_the_chart_passes_the_linter_and_fits_the_image():
    for values in ({}, EVERYTHING):
        assert "0 chart(s) failed" in helm("lint", "--strict", CHART, values=values)
    pod = template(render())["spec"]
    assert pod["containers"][0]["image"] == f"kvorum:{__version__}"
    assert f"RUN_AS={pod['securityContext']['runAsUser']}" == dict(instructions())["ARG"]


def test_replicas_changes_the_list_of_peers_and_not_the_pods():
    rendered = {replicas: render(EVERYTHING | {"replicas": replicas}) for replicas in (1, 3, 5, 7)}
    for replicas, resources in rendered.items():
        assert template(resources) == template(rendered[1])
        assert resources["Certificate", "kvorum-peer"] == rendered[1]["Certificate", "kvorum-peer"]
        assert (
            resources["ConfigMap", "kvorum-peers"]["data"]["initial-cluster"].count("=https://") == replicas
        )
        assert (("PodDisruptionBudget", "kvorum") in resources) == (replicas > 1)
    assert render(EVERYTHING | {"replicas": 3}) == rendered[3], "GitOps tools would see a change each time"


@pytest.mark.parametrize(
    ("archive", "url"),
    [
        ({"existingClaim": "backups"}, "/var/lib/kvorum-archive/kvorum"),
        (EVERYTHING["archive"], "s3://bucket/a"),
    ],
)
def test_a_member_accepts_the_flags(archive, url):
    resources = render(EVERYTHING | {"archive": archive})
    (container,) = template(resources)["spec"]["containers"]
    variables = {"ETCD_INITIAL_CLUSTER": resources["ConfigMap", "kvorum-peers"]["data"]["initial-cluster"]}
    arguments = [word.replace("$(POD)", "kvorum-2") for word in container["args"]]
    config = load(arguments, variables, Logger([]), default_host=lambda: "")
    config.validate()
    config.verify_bootstrap()
    assert (config.quota_bytes, config.archive_url.endswith(url)) == (8 << 30, True)


@pytest.mark.slow
def test_each_release_name_gives_valid_names_of_its_own():
    names = set()
    releases = (
        "a",
        "a.b",
        "a-b",
        "1st",
        "x" * 45,
        "x" * 46,
        "x" * 52 + "a",
        "x" * 52 + "b",
        "x" * 42 + "-" + "y" * 9,
    )
    for release in releases:
        for kind, name in render(EVERYTHING, release, namespace="123"):
            longest = {"StatefulSet": 52, "Service": 63, "Job": 63}.get(kind, 253)
            assert re.fullmatch(r"[a-z][-a-z0-9]*[a-z0-9]", name)
            assert len(name) <= longest
            assert (kind, name) not in names
            names.add((kind, name))


def test_only_members_are_selected_and_reach_the_peer_port():
    resources = render(EVERYTHING | {"podLabels": {"app.kubernetes.io/component": "other"}})
    member = template(resources)["metadata"]["labels"].items()
    job = resources["Job", "kvorum-auth"]["spec"]["template"]["metadata"]["labels"].items()
    policy = resources["NetworkPolicy", "kvorum"]["spec"]
    sources = {rule["ports"][0]["port"]: rule["from"] for rule in policy["ingress"]}
    (peer,) = sources[2380]
    kinds = "PodDisruptionBudget", "PodMonitor"
    for selector in (
        *(resources["Service", name]["spec"]["selector"] for name in ("kvorum", "kvorum-peers")),
        *(resources[kind, "kvorum"]["spec"]["selector"]["matchLabels"] for kind in kinds),
        policy["podSelector"]["matchLabels"],
        peer["podSelector"]["matchLabels"],
    ):  # fmt: skip
        assert (selector.items() <= member, selector.items() <= job) == (True, False)
    assert sources[2379][0]["podSelector"]["matchLabels"].items() <= job


def test_a_packaged_chart_has_the_alerts_for_its_own_job(tmp_path):
    helm("package", CHART, f"--destination={tmp_path}")
    resources = render(EVERYTHING, chart=next(tmp_path.glob("*.tgz")))
    job = resources["PodMonitor", "kvorum"]["spec"]["podMetricsEndpoints"][0]["relabelings"][0]["replacement"]
    rules = resources["PrometheusRule", "kvorum"]["spec"]
    original = (DEPLOY / "monitoring" / "alerts.yml").read_text()
    expected = yaml.safe_load(original.replace('job=~"kvorum.*"', f'job="{job}"'))
    (missing,) = (rule for rule in expected["groups"][0]["rules"] if rule["alert"] == "KvorumMemberMissing")
    missing["expr"] = f'count by (job) (up{{job="{job}"}}) < {EVERYTHING.get("replicas", 3)}'
    assert rules == expected
    assert job.startswith("kvorum")
    assert all(job in rule["expr"] for group in rules["groups"] for rule in group["rules"])
    (tmp_path / "rules").write_text(json.dumps(rules))
    subprocess.run([peers.program("promtool"), "check", "rules", tmp_path / "rules"], check=True)


def test_the_schema_knows_each_value_and_no_other():
    def compare(values, schema):
        assert values.keys() == schema["properties"].keys() - {"global"} - ({"enabled"} - values.keys())
        assert schema["additionalProperties"] is False
        for name, part in schema["properties"].items():
            if "properties" in part and values[name]:
                compare(values[name], part)

    compare(*(yaml.safe_load((CHART / name).read_text()) for name in ("values.yaml", "values.schema.json")))


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("replicas=4", "must be one of 1, 3, 5, 7"),
        ("replicas=0", "must be one of 1, 3, 5, 7"),
        ("replicaCount=5", "'replicaCount' not allowed"),
        ("tls.peer.enable=true", "'enable' not allowed"),
        ("storage.size=10", "/storage/size"),
        (f"fullnameOverride={'x' * 53}", "/fullnameOverride"),
        ("tls.peer.enabled=true", "tls.peer needs either existingSecret or issuerRef"),
        ("tls.client.existingSecret=a", "Set tls.client.enabled=true"),
        ("tls.client.requireCertificate=true", "Set tls.client.enabled=true"),
        ("auth.enabled=true", "needs both"),
        ("auth.existingSecret=a", "needs both"),
        ("archive.s3.existingSecret=a", "Set archive.s3.url"),
        ("archive.s3.url=s3://a,archive.existingClaim=b", "one archive"),
        ("monitoring.rules=true", "Set monitoring.podMonitor=true"),
        ("flags.initial-cluster-token=a", "controls --initial-cluster-token"),
        ("flags.force-new-cluster=true", "controls --force-new-cluster"),
        ("flags.auto-join=false", "controls --auto-join"),
        ("extraEnv[0].name=ETCD_NAME", "instead of ETCD_NAME"),
    ],
    ids=lambda text: text[:30],
)
def test_a_wrong_value_is_refused(setting, message):
    with pytest.raises(RefusedError, match=re.escape(message)):
        helm("template", CHART, f"--set={setting}")


@pytest.mark.parametrize(
    ("flags", "retentions"),
    [({}, ["1h"]), ({"auto-compaction-retention": 0}, ["0"]), ({"auto-compaction-mode": "revision"}, [])],
)
def test_members_compact_unless_the_flags_say_otherwise(flags, retentions):
    (container,) = template(render({"flags": flags}))["spec"]["containers"]
    assert re.findall(r"compaction-retention=(\S+)", " ".join(container["args"])) == retentions


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        ({}, ["true"]),
        ({"auto-compaction-retention": "10h"}, ["true"]),
        ({"auto-compaction-retention": 0}, []),
        ({"auto-compaction-near-quota": False}, ["false"]),
    ],
)
def test_members_compact_near_the_quota_unless_they_must_keep_the_history(flags, expected):
    (container,) = template(render({"flags": flags}))["spec"]["containers"]
    assert re.findall(r"near-quota=(\S+)", " ".join(container["args"])) == expected


def test_openshift_assigns_the_ids_that_the_values_do_not_set():
    values = EVERYTHING | {"podSecurityContext": {"fsGroup": 7}}
    text = helm("template", CHART, "--api-versions=security.openshift.io/v1", values=values)
    assert re.findall(r'"(runAsUser|runAsGroup|fsGroup)"', text) == ["fsGroup"] * 2
    values |= {"keepIdsOnOpenShift": True}
    text = helm("template", CHART, "--api-versions=security.openshift.io/v1", values=values)
    assert text.count('"runAsUser":10001') == 2


def test_nothing_that_kubectl_would_apply_is_immutable():
    assert not any(one.get("immutable") for one in render().values())
