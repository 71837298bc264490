"""The settings with which well-known deployments start etcd also start a member.

Each row has the shape of a deployment's real settings, with this test's addresses and files. A new refusal
that fails here would stop those deployments.
"""

from contextlib import closing
from typing import NamedTuple
from urllib.request import urlopen

import pytest

from kvorum.config.sources import load
from kvorum.member.security import Security
from kvorum.member.tokens import Tokens
from kvorum.telemetry.logging import Logger
from tests.config.test_files import with_file
from tests.support import process
from tests.support.certificates import Authority
from tests.support.cluster import Cluster
from tests.support.process import Member


class Deployment(NamedTuple):
    flags: str = ""
    variables: str = ""
    file: str = ""
    verified: str = ""
    """The ports that must require certificates."""


def urls(scheme, listen="10.0.0.1", more_clients=""):
    return (
        f"name=a data-dir=data listen-client-urls={scheme}://{listen}:2379{more_clients}"
        f" advertise-client-urls={scheme}://10.0.0.1:2379 listen-peer-urls={scheme}://{listen}:2380"
        f" initial-advertise-peer-urls={scheme}://10.0.0.1:2380 initial-cluster=a={scheme}://10.0.0.1:2380 "
    )


def as_variables(settings):
    pairs = (word.partition("=") for word in settings.split())
    return "".join(f"ETCD_{name.upper().replace('-', '_')}={value} " for name, _, value in pairs)


def as_keys(settings, section=""):
    lines = [word.replace("=", ": ", 1) + "\n" for word in settings.split()]
    return f"{section}-transport-security:\n  " + "  ".join(lines) if section else "".join(lines)


PAIR = "cert-file=own.pem key-file=own-key.pem "
CLIENT_TLS = PAIR + "trusted-ca-file=authority.pem client-cert-auth=true "
PEER_TLS = "".join(f"peer-{word} " for word in CLIENT_TLS.split())
MUTUAL = urls("https", more_clients=",https://127.0.0.1:2379") + CLIENT_TLS + PEER_TLS
SECTIONS = as_keys(CLIENT_TLS, "client") + as_keys(CLIENT_TLS, "peer")
ONE_NODE = "listen-client-urls=http://0.0.0.0:2379 advertise-client-urls=http://etcd:2379 "
BOTH = "client peer"
OLD_SAMPLE = as_keys(
    "wal-dir=data/wal quota-backend-bytes=0 cors= discovery= discovery-fallback=proxy discovery-proxy="
    " discovery-srv= strict-reconfig-check=false enable-v2=true enable-pprof=true proxy='off'"
    " proxy-failure-wait=5000 proxy-read-timeout=0 debug=false log-package-levels= log-output=default"
)
BITNAMI = (
    "ALLOW_NONE_AUTHENTICATION=yes ETCD_BASE_DIR=. ETCD_VOLUME_DIR=. ETCD_BIN_DIR=bin ETCD_CONF_DIR=."
    " ETCD_TMP_DIR=tmp ETCD_CONF_FILE=member.yml ETCD_SNAPSHOTS_DIR=s ETCD_INIT_SNAPSHOTS_DIR=i"
    " ETCD_NEW_MEMBERS_ENV_FILE=data/new_member_envs ETCD_DAEMON_USER=etcd ETCD_ROOT_PASSWORD=secret"
    " ETCD_ON_K8S=yes ETCD_CLUSTER_DOMAIN=etcd.svc ETCD_DISASTER_RECOVERY=no ETCD_START_FROM_SNAPSHOT=no"
    " ETCD_AUTO_TLS=false ETCD_CLIENT_CERT_AUTH=false ETCD_PEER_AUTO_TLS=false ETCD_CERT_FILE= "
)
OF_SCRIPTS = as_variables(
    "ca-cert-file=authority.pem client-ca-file=authority.pem server-cert-file=own.pem cafile=authority.pem"
    " server-key-file=own-key.pem certfile=own.pem keyfile=own-key.pem client-crt-file=own.pem"
    " peer-csr-file=own.csr peer-ca-cert-file=authority.pem client-cert-path=own.pem"
    " cert-key-file=own-key.pem"
    " server-ca-file=authority.pem client-cacert=authority.pem endpoints=https://10.0.0.1:2379"
)

DEPLOYMENTS = {
    "kubeadm": Deployment(
        MUTUAL + "listen-metrics-urls=http://127.0.0.1:2381 experimental-initial-corrupt-check=true"
        " experimental-watch-progress-notify-interval=5s snapshot-count=10000",
        verified=BOTH,
    ),
    "Kubespray": Deployment(
        variables=as_variables(MUTUAL + "proxy=off metrics=basic auto-compaction-retention=8 enable-v2=true")
        + "ETCD_PEER_CLIENT_CERT_AUTH=True ETCDCTL_CACERT=authority.pem",
        verified=BOTH,
    ),
    "Talos": Deployment(
        MUTUAL + "listen-client-http-urls=https://0.0.0.0:2383 auto-tls=false peer-auto-tls=false"
        " feature-gates=InitialCorruptCheck=true feature-gates=CompactHashCheck=true tls-min-version=TLS1.3",
        verified=BOTH,
    ),
    "etcd-operator": Deployment(urls("https", "0.0.0.0") + CLIENT_TLS + PEER_TLS, verified=BOTH),
    "etcd-operator, TLS only for peers": Deployment(
        urls("https", "0.0.0.0") + ONE_NODE + PEER_TLS, verified="peer"
    ),
    "k3s and RKE2": Deployment(
        file=as_keys(
            urls("https") + "listen-client-http-urls=https://127.0.0.1:2382 logger=zap log-outputs=[stderr]"
            " experimental-initial-corrupt-check=true experimental-watch-progress-notify-interval=5000000000"
        )
        + SECTIONS,
        verified=BOTH,
    ),
    "Cilium prepares its users": Deployment(
        "data-dir=data name=mesh listen-client-urls=http://127.0.0.1:2379"
        " advertise-client-urls=http://127.0.0.1:2379 initial-cluster-state=new auto-compaction-retention=1"
    ),
    "Cilium serves": Deployment(
        CLIENT_TLS + "data-dir=data name=mesh listen-client-urls=https://0.0.0.0:2379"
        " advertise-client-urls=https://127.0.0.1:2379 listen-metrics-urls=http://0.0.0.0:9963",
        verified="client",
    ),
    "Calico's variables in the shell": Deployment(
        urls("https") + "peer-auto-tls=false " + PEER_TLS,
        as_variables(PAIR + "ca-cert-file=authority.pem endpoints=https://10.0.0.1:2379"),
        verified="peer",
    ),
    "Bitnami": Deployment(variables=BITNAMI + as_variables(urls("http", "0.0.0.0"))),
    "Bitnami with TLS and JWT": Deployment(
        variables=BITNAMI + as_variables(MUTUAL + "auth-token=jwt,priv-key=own-key.pem,sign-method=ES256"),
        verified=BOTH,
    ),
    "Bitnami with a configuration file": Deployment(
        variables=BITNAMI + as_variables(ONE_NODE + "data-dir=data"), file=as_keys(urls("http", "0.0.0.0"))
    ),
    "Milvus": Deployment(
        ONE_NODE + "data-dir=data",
        as_variables("auto-compaction-mode=revision auto-compaction-retention=1000 snapshot-count=50000"),
    ),
    "APISIX": Deployment(variables=BITNAMI + as_variables(ONE_NODE + "data-dir=data enable-v2=true")),
    "Patroni": Deployment(
        variables=as_variables(urls("http", more_clients=",http://127.0.0.1:2379") + "enable-v2=true")
    ),
    "Patroni with TLS but no client certificates": Deployment(
        file=as_keys(urls("https")) + as_keys(PAIR, "client") + as_keys(CLIENT_TLS, "peer"), verified="peer"
    ),
    "Kubernetes tutorials": Deployment(
        file=as_keys(urls("https", more_clients=",http://127.0.0.1:2379"))
        + OLD_SAMPLE
        + as_keys(CLIENT_TLS + "ca-file=authority.pem auto-tls=true", "client")
        + as_keys(PAIR + "peer-client-cert-auth=true trusted-ca-file=authority.pem auto-tls=true", "peer"),
        verified=BOTH,
    ),
    "etcd's old sample": Deployment(
        file=as_keys(urls("http"))
        + OLD_SAMPLE
        + as_keys("ca-file= cert-file= client-cert-auth=false auto-tls=false", "client")
        + as_keys("ca-file= cert-file= peer-client-cert-auth=false auto-tls=false", "peer")
    ),
    "etcd's old sample with ca-file": Deployment(
        file=as_keys(urls("https"))
        + "".join(as_keys(PAIR + "ca-file=authority.pem", port) for port in ("client", "peer")),
        verified=BOTH,
    ),
    "the flags' names in the sections": Deployment(
        file=as_keys(urls("https")) + as_keys(CLIENT_TLS, "client") + as_keys(PEER_TLS, "peer"), verified=BOTH
    ),
    "CoreOS": Deployment(variables=as_variables(MUTUAL.replace("trusted-ca", "ca")), verified=BOTH),
    "one member with the TLS flags of a cluster": Deployment(
        CLIENT_TLS + PEER_TLS + "listen-client-urls=https://0.0.0.0:2379 advertise-client-urls=https://etcd:2379",
        verified="client",
    ),
    "a script's own variables, mutual TLS": Deployment(MUTUAL, OF_SCRIPTS, verified=BOTH),
    "a script's own variables, TLS of the server": Deployment(
        urls("https") + PAIR + "peer-cert-file=own.pem peer-key-file=own-key.pem",
        OF_SCRIPTS.replace("CLIENT_CA_FILE", "CLIENT_CA"),  # that one asks for certificates of clients
    ),
    "a script's own variables, no TLS": Deployment(urls("http"), OF_SCRIPTS + "ETCD_CA_FILE=authority.pem"),
    "a unit's variables beside a configuration file": Deployment(
        variables="ETCD_NAME=default ETCD_DATA_DIR=default.etcd", file=as_keys(ONE_NODE)
    ),
    "seconds without a unit": Deployment(file=as_keys(urls("http") + "grpc-keepalive-min-time=5")),
}  # fmt: skip


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    authority = Authority(tmp_path_factory.mktemp("deployments"))
    authority.issue("own")
    return authority


@pytest.mark.parametrize("name", DEPLOYMENTS)
def test_the_settings_are_accepted_and_protect_what_they_name(name, authority, monkeypatch):
    monkeypatch.chdir(authority.directory)
    flags, variables, file, verified = DEPLOYMENTS[name]
    (authority.directory / "member.yml").write_text(file)
    arguments = [f"--{word}" for word in flags.split()] + ["--config-file=member.yml"] * bool(file)
    config = load(arguments, dict(word.split("=", 1) for word in variables.split()), Logger([]))
    config.validate()
    config.log_settings()
    config.verify_bootstrap()
    Tokens(config.auth_token, Logger([]))
    security = Security(config, Logger([]))
    ports = {
        "client": (security.clients, config.client_ports),
        "peer": (security.peers, config.listen_peer_urls),
    }
    secure = {port: tls for port, (tls, listened) in ports.items() if any(url.secure for url in listened)}
    assert [port for port, tls in secure.items() if tls.info.asks_for_certificates] == verified.split()


@pytest.mark.long
def test_the_peer_key_of_the_tutorials_requires_certificates(authority, tmp_path):
    pair = authority.issue("peer")
    keys = f"cert-file={pair.cert} key-file={pair.key} ca-file={authority.path} peer-client-cert-auth=true"
    with with_file(process.kvorum(), tmp_path, as_keys(keys, "peer"), peer_scheme="https") as member:
        assert "client-cert-auth = true" in member.wait_log("starting with peer TLS")
        with urlopen(f"{member.peer_url}/version", context=authority.context(pair)) as response:
            assert response.status == 200
        with pytest.raises(OSError):
            urlopen(f"{member.peer_url}/version", context=authority.context())


@pytest.mark.long
def test_a_member_restarts_with_tls_and_another_token_as_in_cilium(authority, tmp_path):
    variables = dict(word.split("=", 1) for word in OF_SCRIPTS.split())
    with Member(process.kvorum(), tmp_path / "data", env=variables) as member:
        member.stop()
        files = (CLIENT_TLS + PEER_TLS).replace("file=", f"file={authority.directory}/")
        url = member.url.replace("http", "https")
        member.flags = [
            f"--{word}" for word in f"{files} listen-client-urls={url} initial-cluster-token=b".split()
        ]
        member.start(wait=False).wait_log("serving client traffic securely")
        with urlopen(f"{url}/health", context=authority.context(authority.issue("client"))) as response:
            assert b'"health":"true"' in response.read()


@pytest.mark.long
def test_a_cluster_grows_from_one_member_and_restarts_with_its_first_flags(tmp_path):
    """Deployments add voters or learners, and k3s and Bitnami keep their own files in the data directory."""
    with closing(Cluster(tmp_path, ["--strict-reconfig-check=false"])) as cluster:  # no pause between joins
        cluster.form([process.kvorum()])
        (first,) = cluster.live
        cluster.client(first).put(b"a", b"1")
        second = cluster.announce(process.kvorum())
        second.data_dir.mkdir()
        for name in ("config", "name", "new_member_envs"):
            (second.data_dir / name).write_text("of the deployment")
        second.start()
        third = cluster.join(process.kvorum(), learner=True)
        cluster.promote(cluster.id_of(third))
        cluster.restart_all()
        assert cluster.fresh_client(third, 30).get(b"a") == b"1"
