"""The image under Debian's Docker engine."""

import pytest

from kvorum import __version__
from kvorum.client import Client, Tls
from tests.support.certificates import Authority
from tests.system.platforms.hosts.build import IMAGE_COMMIT
from tests.system.platforms.hosts.guest import Guest, wait_for


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Guest("node", "node", tmp_path_factory.mktemp("docker"), cpus=2) as node:
        node.run("systemctl start docker && docker load -i /srv/kvorum.tar")
        yield node


def start(node, arguments):
    """Return the ID of a container, once it is healthy."""
    container = node.run(f"docker run -d --health-timeout=60s {arguments}")

    def is_healthy():
        state = node.run(
            f"docker inspect -f '{{{{.State.Running}}}} {{{{.State.Health.Status}}}}' {container}"
        )
        assert state.startswith("true"), node.run(f"docker logs {container}")
        return state == "true healthy"

    wait_for(is_healthy, "the health check")
    return container


def stop(node, container):
    """Return the exit status, which is 137 if Docker has had to kill the member."""
    return int(node.run(f"docker stop -t 120 {container} >/dev/null && docker wait {container}"))


def test_the_image_names_its_release_and_its_licenses(node):
    version = node.run("docker run --rm kvorum --version")
    assert __version__ in version
    assert IMAGE_COMMIT in version
    text = node.run("docker run --rm -w /opt/kvorum/share/licenses kvorum /bin/cat kvorum/NOTICE README")
    assert all(word in text for word in ("The etcd Authors", "/LICENSE.mypyc", "/crc32c-", "libuv"))


def test_a_volume_keeps_the_data(node):
    arguments = "-p 127.0.0.1:2379:2379 -v kvorum:/var/lib/kvorum kvorum"
    first = start(node, arguments)
    assert node.run(f"docker exec {first} etcdctl put colour green --command-timeout=60s") == "OK"
    assert stop(node, first) == 0
    second = start(node, arguments)
    assert "Z3JlZW4=" in node.run("""curl -s 127.0.0.1:2379/v3/kv/range -d '{"key": "Y29sb3Vy"}'""")
    assert stop(node, second) == 0


def test_the_health_check_with_tls_authentication_another_port_and_a_random_user(node, tmp_path):
    authority, url = Authority(tmp_path), f"https://{node.address}:4001"
    pair = authority.issue("root", hosts=[node.address], common_name="root")
    for name, path in {"ca": authority.path, "cert": pair.cert, "key": pair.key}.items():
        node.write(f"/srv/tls/{name}", path.read_text())
    container = start(
        node,
        f"--read-only -u 1000720000:0 -p 4001:4001 -v /srv/tls:/tls kvorum --advertise-client-urls={url}"
        " --listen-client-urls=https://0.0.0.0:4001 --cert-file=/tls/cert --key-file=/tls/key"
        " --trusted-ca-file=/tls/ca --client-cert-auth",
    )
    with Client(url, tls=Tls(ca=authority.path, cert=pair.cert, key=pair.key), timeout=60) as client:
        client.users.add("root", "secret")
        client.users.grant("root", "root")
        client.users.enable_auth()
    checks = f"docker inspect -f '{{{{json .State.Health.Log}}}}' {container}"
    node.run("enabled=$(date -u +%FT%T.999)")
    node.until(f"{checks} | jq -e --arg t $enabled '.[-1] | .Start > $t and .ExitCode == 0'")
    assert stop(node, container) == 0


def test_a_stop_during_the_imports_is_not_lost(node):
    container = node.run("docker run -d kvorum")
    assert stop(node, container) == 143
    assert "ready to serve" not in node.run(f"docker logs {container}")


def test_a_start_compiles_no_module(node):
    container = start(node, "kvorum /opt/kvorum/bin/python3 -v -m kvorum.main")
    said = node.run(f"docker logs {container} 2>&1 | grep 'code object from'")
    assert [line for line in said.splitlines() if ".pyc" not in line] == []
