"""What is in deploy/ parses, agrees with itself, and builds. ``test_clusters.py`` runs it."""

import configparser
import re
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from kvorum.config.sources import load
from kvorum.telemetry.logging import Logger
from tests.support.ports import free_port
from tests.support.process import clean_environment
from tests.system.deploy.files import DEPLOY, ROOT, documents, instructions, with_tls


def test_the_build_context_has_only_what_the_image_copies() -> None:
    rules = (ROOT / ".dockerignore").read_text().splitlines()
    copies = [rest.split() for word, rest in instructions() if word == "COPY" and "--from" not in rest]
    assert "*" in rules
    assert {rule[1:] for rule in rules if rule.startswith("!")} == {
        one for copy in copies for one in copy[:-1]
    }


def unit(name: str) -> configparser.RawConfigParser:
    parser = configparser.RawConfigParser(strict=False)
    parser.optionxform = str  # type: ignore[assignment,method-assign]
    parser.read(DEPLOY / "systemd" / name)
    return parser


@pytest.mark.long
def test_units_parse_and_say_when_they_are_ready(tmp_path: Path) -> None:
    for name in ("kvorum.service", "kvorum-grpc-proxy.service"):
        service = unit(name)["Service"]
        assert service["Type"] == "notify"
        assert service["ExecStart"].split()[0] == "/opt/kvorum/bin/kvorum"
        assert unit(name)["Install"]["WantedBy"] == "multi-user.target"
        assert service["CapabilityBoundingSet"] == ""
        # Calls that the filter refuses fail instead of ending the process.
        assert (service["SystemCallFilter"], service["SystemCallErrorNumber"]) == ("@system-service", "EPERM")
        assert service["RestrictNamespaces"] == service["LockPersonality"] == "yes"
    client, listen = free_port(), free_port()
    environment = {"ENDPOINTS": f"127.0.0.1:{client}", "LISTEN": f"127.0.0.1:{listen}"}
    peer = f"http://127.0.0.1:{free_port()}"
    url = f"http://127.0.0.1:{client}"
    member = [
        f"--data-dir={tmp_path / 'data'}", f"--listen-client-urls={url}", f"--advertise-client-urls={url}",
        f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
        f"--initial-cluster=default={peer}",
    ]  # fmt: skip
    proxy = [
        re.sub(r"\$\{(\w+)\}", lambda found: environment[found[1]], word)
        for word in unit("kvorum-grpc-proxy.service")["Service"]["ExecStart"].split()[1:]
    ]
    program = str(Path(sys.executable).parent / "kvorum")
    for arguments in (member, proxy):
        path = str(tmp_path / f"notify-{len(arguments)}")
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.bind(path)
            manager.settimeout(30)
            started = subprocess.Popen(
                [program, *arguments],
                env=clean_environment({"NOTIFY_SOCKET": path}),
                stderr=subprocess.DEVNULL,
            )
            try:
                assert manager.recv(100) == b"READY=1"
            finally:
                started.terminate()
                started.wait(20)


def test_the_stateful_set_agrees_with_itself() -> None:
    found = documents()
    stateful = found["StatefulSet", "kvorum"]["spec"]
    labels = stateful["template"]["metadata"]["labels"]
    (container,) = stateful["template"]["spec"]["containers"]
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    for (kind, _), document in found.items():
        spec = document["spec"]
        selector = spec.get("selector") or spec["podSelector"]
        selector = selector.get("matchLabels", selector)
        assert selector.items() <= labels.items(), kind
        for port in spec.get("ports", ()):
            assert ports[port["targetPort"]] == port["port"]
    governing = found["Service", stateful["serviceName"]]["spec"]
    assert governing["clusterIP"] == "None"
    assert governing["publishNotReadyAddresses"]
    assert found["PodDisruptionBudget", "kvorum"]["spec"]["minAvailable"] > stateful["replicas"] // 2
    mounts = {mount["name"] for mount in container["volumeMounts"]}
    volumes = {claim["metadata"]["name"] for claim in stateful["volumeClaimTemplates"]}
    assert mounts == volumes | {volume["name"] for volume in stateful["template"]["spec"]["volumes"]}
    image = dict(instructions())
    name, uid = image["ARG"].split("=")
    assert image["USER"] == f"${name}"
    assert int(uid) == stateful["template"]["spec"]["securityContext"]["runAsUser"]


def test_only_members_reach_the_peer_port() -> None:
    found = documents()
    labels = found["StatefulSet", "kvorum"]["spec"]["template"]["metadata"]["labels"]
    policy = found["NetworkPolicy", "kvorum"]["spec"]
    for rule in policy["ingress"]:
        if {"port": "peer"} in rule["ports"]:
            assert rule["from"] == [{"podSelector": {"matchLabels": labels}}]
    assert found["StatefulSet", "kvorum"]["spec"]["template"]["spec"]["automountServiceAccountToken"] is False


@pytest.mark.parametrize("tls", [False, True])
def test_each_pod_is_a_member_of_the_same_cluster(tls: bool) -> None:
    stateful = (with_tls() if tls else documents()["StatefulSet", "kvorum"])["spec"]
    (container,) = stateful["template"]["spec"]["containers"]
    ports = {port["name"] for port in container["ports"]}
    assert {
        container[f"{kind}Probe"]["httpGet"]["port"] for kind in ("startup", "liveness", "readiness")
    } <= ports
    fixed = {entry["name"]: entry.get("value", "") for entry in container["env"]}
    clusters = set()
    for at in range(stateful["replicas"]):
        values = fixed | {"POD": f"kvorum-{at}"}
        arguments = [re.sub(r"\$\((\w+)\)", lambda f, v=values: v[f[1]], one) for one in container["args"]]  # type: ignore[misc]
        config = load(arguments, {}, Logger([]), default_host=lambda: "")
        config.validate()
        config.verify_bootstrap()
        assert len(config.initial_members()) == stateful["replicas"]
        clusters.add(config.initial_cluster)
        urls = (*config.listen_client_urls, *config.listen_peer_urls, *config.advertise_client_urls)
        assert {url.secure for url in (*urls, *config.advertise_peer_urls)} == {tls}
        if tls:
            files = {config.cert_file, config.key_file, config.trusted_ca_file, config.peer_cert_file}
            assert {str(Path(one).parent) for one in files} == {
                one["mountPath"] for one in container["volumeMounts"][-2:]
            }
            assert config.trusted_ca_file != config.peer_trusted_ca_file
            assert config.client_cert_auth
            assert config.peer_client_cert_auth
        (mount,) = (one["mountPath"] for one in container["volumeMounts"] if one["name"] == "data")
        assert config.data_dir.startswith(mount)
    assert len(clusters) == 1
