"""The command line and the environment of each file in deploy/ form a cluster."""

import json
import re
import shutil
import sys
from pathlib import Path
from string import Template

import pytest

from tests.support.certificates import Authority
from tests.support.process import distro_binary
from tests.system.deploy.files import DEPLOY, ROOT, documents, instructions, with_tls

pytestmark = pytest.mark.long

READY = "serving client traffic"
IMAGE = dict(instructions())


def container(network, name):
    """Return a machine on which the last stage of the Dockerfile has run, without its user."""
    machine, steps = network.add(name), instructions()
    (machine.root / "opt/kvorum/bin/python3").symlink_to(Path(sys.executable).resolve())
    for word, rest in steps[max(at for at, step in enumerate(steps) if step[0] == "FROM") :]:
        if word == "COPY" and not rest.startswith("--from"):
            source, target = rest.split()
            copied = Path(shutil.copy(ROOT / source, machine.moved(target)))
            copied.write_text(machine.moved(copied.read_text()))
        elif word == "RUN" and not rest.startswith(("useradd", "apt-get")):
            machine.run("sh", "-ec", rest)
        elif word == "ENV":
            pairs = Template(rest).substitute(machine.environment).split()
            machine.environment.update(pair.split("=", 1) for pair in pairs)
    return machine


def image_command(*arguments):
    return [*json.loads(IMAGE["ENTRYPOINT"]), *(arguments or json.loads(IMAGE.get("CMD", "[]")))]


def cluster_variables(machine, machines):
    return {
        "ETCD_LISTEN_CLIENT_URLS": "http://0.0.0.0:2379",
        "ETCD_ADVERTISE_CLIENT_URLS": f"http://{machine.name}:2379",
        "ETCD_LISTEN_PEER_URLS": "http://0.0.0.0:2380",
        "ETCD_INITIAL_ADVERTISE_PEER_URLS": f"http://{machine.name}:2380",
        "ETCD_INITIAL_CLUSTER": ",".join(f"{one.name}=http://{one.name}:2380" for one in machines),
    }


def etcdctl(machine, *arguments):
    return machine.run(distro_binary("etcdctl"), "--dial-timeout=60s", "--command-timeout=60s", *arguments)


def assert_one_cluster(machines, *flags):
    for machine in machines:
        machine.wait_log(READY)
    etcdctl(machines[0], *flags, f"--endpoints={machines[-1].name}:2379", "put", "k", "v")
    for machine in machines:
        assert etcdctl(machines[0], *flags, f"--endpoints={machine.name}:2379", "get", "k") == "k\nv\n"


@pytest.mark.parametrize("variables", [{}, {"ETCD_ADVERTISE_CLIENT_URLS": "http://one:2379"}])
def test_the_image_starts_a_healthy_member(network, variables):
    machine = container(network, "one")
    machine.start(image_command(), variables)
    assert_one_cluster([machine])
    machine.run(*json.loads(IMAGE["HEALTHCHECK"].partition("CMD")[2]))
    advertised = variables.get("ETCD_ADVERTISE_CLIENT_URLS", "http://localhost:2379")
    assert advertised in etcdctl(machine, "member", "list")
    assert (machine.root / "var/lib/kvorum/data/member").is_dir()


@pytest.mark.slow
def test_the_image_takes_the_commands_for_etcds_image(network):
    commands = {
        "kubeadm": ["etcd", "--data-dir=/var/lib/etcd"],
        "docker": image_command("/usr/local/bin/etcd", "--data-dir", "/var/lib/etcd"),
        "flags": image_command("-data-dir", "/var/lib/etcd"),
    }
    machines = [container(network, name) for name in commands]
    for one in machines:
        one.start([*commands[one.name], f"--name={one.name}"], cluster_variables(one, machines))
    assert_one_cluster(machines)
    assert all((one.root / "var/lib/etcd/member").is_dir() for one in machines)
    machines[0].run(*image_command("etcdctl", "snapshot", "save", "backup"))
    assert (
        json.loads(machines[0].run("etcdutl", "snapshot", "status", "backup", "-w", "json"))["revision"] == 2
    )


def start_unit(machine, name, from_file):
    """Start a unit. ``from_file`` has the variables of its EnvironmentFile."""
    text = (DEPLOY / "systemd" / name).read_text().replace("%H", machine.name)
    environment = dict(re.findall(r"^Environment=(\w+)=(.*)", text, re.MULTILINE)) | from_file
    (command,) = re.findall(r"^ExecStart=(.*)", text, re.MULTILINE)
    machine.start([Template(word).substitute(environment) for word in command.split()], environment)


@pytest.mark.slow
def test_the_units_form_a_cluster_with_a_proxy(network):
    *machines, proxy = (network.add(name) for name in ("a", "b", "c", "proxy"))
    for machine in machines:
        start_unit(machine, "kvorum.service", cluster_variables(machine, machines))
    assert_one_cluster(machines)
    start_unit(proxy, "kvorum-grpc-proxy.service", {"ENDPOINTS": "a:2379,b:2379,c:2379"})
    proxy.wait_log("started gRPC proxy")
    assert etcdctl(proxy, "get", "k") == "k\nv\n"


def start_pod(machine, pod, secrets):
    (spec,) = pod["containers"]
    mounts = {one["name"]: Path(machine.moved(one["mountPath"])) for one in spec["volumeMounts"]}
    for volume in pod["volumes"]:
        if "secret" in volume:
            authority, pair = secrets[volume["secret"]["secretName"]]
            mounts[volume["name"]].mkdir(parents=True)
            for name, source in (("ca.crt", authority.path), ("tls.crt", pair.cert), ("tls.key", pair.key)):
                shutil.copy(source, mounts[volume["name"]] / name)
    variables = {one["name"]: one.get("value", machine.name.partition(".")[0]) for one in spec["env"]}
    arguments = [re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], one) for one in spec["args"]]
    machine.start(image_command(*arguments), variables)


def probe(machine, pod, kind):
    (spec,) = pod["containers"]
    get = spec[f"{kind}Probe"]["httpGet"]
    (port,) = (one["containerPort"] for one in spec["ports"] if one["name"] == get["port"])
    return machine.get(f"http://{machine.address}:{port}{get['path']}")


def run_stateful_set(network, stateful, secrets, *client_flags):
    """Start the pods, and check their probes before and after they have a quorum."""
    spec, name = stateful["spec"], stateful["metadata"]["name"]
    pod = spec["template"]["spec"]
    machines = [container(network, f"{name}-{at}.{spec['serviceName']}") for at in range(spec["replicas"])]
    start_pod(machines[0], pod, secrets)
    machines[0].wait_log("serving metrics")
    assert probe(machines[0], pod, "startup") == probe(machines[0], pod, "liveness") == "ok\n"
    for machine in machines[1:]:
        start_pod(machine, pod, secrets)
    assert_one_cluster(machines, *client_flags)
    assert [probe(machine, pod, "readiness") for machine in machines] == ["ok\n"] * 3
    return machines


@pytest.mark.slow
def test_the_stateful_set_forms_a_cluster(network):
    machines = run_stateful_set(network, documents()["StatefulSet", "kvorum"], {})
    assert all((one.root / "var/lib/kvorum/data/member").is_dir() for one in machines)


@pytest.mark.slow
def test_with_tls_it_forms_a_cluster_that_admits_no_client_as_a_peer(network, tmp_path):
    clients, members = Authority(tmp_path / "clients", "clients"), Authority(tmp_path / "members", "members")
    peer = members.issue("kvorum-peer", hosts=["*.kvorum-peers"])
    secrets = {
        "kvorum-tls": (clients, clients.issue("server", hosts=["localhost", "kvorum", "*.kvorum-peers"])),
        "kvorum-peer-tls": (members, peer),
    }
    client = clients.issue("client")
    first, second, _ = run_stateful_set(network, with_tls(), secrets, *clients.ctl_flags(client))
    for pair in (client, clients.issue("kvorum-peer"), members.issue("client"), peer):
        flags = "--insecure", "--cert", pair.cert, "--key", pair.key  # curl refuses such a short wildcard
        assert (first.get(f"https://{second.name}:2380/members", *flags) is not None) == (pair is peer)
