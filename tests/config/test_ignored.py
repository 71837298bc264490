"""A setting that asks for protection, or names the data's place, takes effect or prevents the start."""

import pytest

from kvorum.config.settings import ConfigError
from kvorum.config.sources import load
from kvorum.telemetry.logging import Logger

CLIENTS, PEERS = "client-transport-security:\n  ", "peer-transport-security:\n  "
SECURE = "--listen-client-urls=https://127.0.0.1:1 --listen-peer-urls=https://127.0.0.1:2"
EXPOSED = "--listen-client-urls=http://0.0.0.0:1"
URLS = "listen-client-urls: https://0.0.0.0:1\nlisten-peer-urls: https://0.0.0.0:2\n"


@pytest.fixture
def read(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def read(flags="", file=None, **variables):
        arguments = flags.split()
        if file is not None:
            (tmp_path / "file.yaml").write_text(file)
            arguments.append("--config-file=file.yaml")
        return load(arguments, variables, Logger([]))

    return read


@pytest.mark.parametrize(
    ("given", "meant"),
    [
        ({"ETCD_CLIENT_CERT_AUHT": "true", "flags": SECURE}, "client-cert-auth"),
        ({"ETCD_CLIENT_CERT_AUHT": "true", "flags": f"{EXPOSED} --trusted-ca-file=ca"}, "client-cert-auth"),
        ({"ETCD_PEER_TRUSTED_CAFILE": "ca", "flags": SECURE}, "peer-trusted-ca-file"),
        ({"ETCD_TRUST_CA_FILE": "ca", "flags": SECURE}, "trusted-ca-file"),
        ({"ETCD_CLIENT_CRLFILE": "list", "flags": f"{SECURE} --trusted-ca-file=ca"}, "client-crl-file"),
        ({"ETCD_PEER_CERT_ALLOWED_CNS": "a", "flags": SECURE}, "peer-cert-allowed-cn"),
        ({"ETCD_ARCHIVE_RECIPIENTS": "age1", "ETCD_ARCHIVE_URL": "s3://a"}, "archive-recipient"),
        ({"ETCD_CA_FILE": "ca", "ETCD_CERT_FILE": "a", "flags": SECURE}, "trusted-ca-file"),
        ({"ETCD_DATADIR": "/data"}, "data-dir"),
        ({"ETCD_CONFIGFILE": __file__}, "config-file"),
        ({"ETCD_CONFIGFILE": __file__, "flags": EXPOSED}, "config-file"),
        ({"ETCD_CLIENT_CA_FILE": "ca", "ETCD_CERT_FILE": "a", "flags": SECURE}, "trusted-ca-file"),
        ({"file": "data_dir: /data"}, "data-dir"),
        ({"file": "name: a\nETCD_WAL_DIR: /wal"}, "wal-dir"),
        ({"file": f"{URLS}{CLIENTS}client-cert-auht: true"}, "client-cert-auth"),
        ({"file": f"{CLIENTS}data-dir: /data"}, "data-dir"),
        ({"file": f"{URLS}{CLIENTS}peer-client-cert-auth: true"}, "peer-client-cert-auth"),
        ({"file": f"{URLS}peer-transport-securty:\n  trusted-ca-file: ca"}, "peer-trusted-ca-file"),
        ({"file": URLS, "flags": "--client-cert-auth"}, "client-cert-auth"),
        ({"file": "name: a", "ETCD_DATA_DIR": "/data"}, "data-dir"),
    ],
)
def test_an_ignored_setting_is_refused(read, given, meant):
    with pytest.raises(ConfigError, match=f"would start without --{meant};"):
        read(**given)


@pytest.mark.parametrize(
    "given",
    [
        dict.fromkeys(
            ("ETCD_DATA", "ETCD_LOG_DIR", "ETCD_SSL_DIR", "ETCD_CERT_DIR", "ETCD_CLIENT_CERT"), "x"
        ),
        dict.fromkeys(("ETCD_CONF_FILE", "ETCD_ROOT_PASSWORD", "ETCD_CLIENT_PORT", "ETCD_PEER_PORT"), "x"),
        {"ETCD_CA_FILE": "ca"},
        {"ETCD_CA_FILE": "ca", "flags": f"{SECURE} --auto-tls"},
        {"ETCD_CLIENT_CERT_AUHT": "true", "ETCD_ARCHIVE_RECIPIENTS": "age1"},
        {"ETCD_CLIENT_CERT_AUHT": "true", "flags": f"{SECURE} --trusted-ca-file=ca"},
        {"ETCD_WALDIR": "/wal", "flags": "--data-dir=/data"},
        {"file": URLS, "ETCD_CLIENT_CERT_AUTH": "False"},
        {"ETCD_CA_FILE": "ca", "ETCD_CERT_FILE": "a", "ETCD_TRUSTED_CA_FILE": "ca"},
        {"ETCD_DATADIR": "/data", "flags": "--data-dir=/data"},
        {"file": f"{PEERS}ca-file: ca\n  trusted-ca-file: ca"},
        {"file": f"{PEERS}ca-file:\n  peer-client-cert-auth: false\nsnapshot-cuont: 5"},
        {"file": "data-dir: /a", "ETCD_DATA_DIR": "/b", "ETCD_AUTO_TLS": "false", "ETCD_NAME": "b"},
    ],
)
def test_ordinary_leftovers_are_no_obstacle(read, given):
    assert read(**given).name == "default"


@pytest.mark.parametrize("order", [1, -1])
def test_another_spelling_adds_to_etcds_own_keys_and_replaces_none(read, order):
    keys = ["client-cert-auth: false", "peer-client-cert-auth: true", "cert-file: a", "peer-cert-file: b"]
    keys += ["crl-file: list", "peer-cert-allowed-cn: c", "auto-tls: true", "peer-auto-tls: false"]
    config = read(file=PEERS + "\n  ".join(keys[::order]))
    tls = config.peer_tls
    assert (tls.client_cert_auth, tls.cert_file, tls.crl_file, tls.allowed_cns) == (True, "a", "list", ("c",))
    assert config.peer_auto_tls


@pytest.mark.parametrize("typed", ['"data"', "data # the disk", "data\r", "data "])
def test_a_directory_with_stray_text_is_used_only_if_a_member_is_there(read, tmp_path, typed):
    with pytest.raises(ConfigError, match=r"variable ETCD_DATA_DIR .* part of the value"):
        read(ETCD_DATA_DIR=typed)
    (tmp_path / typed / "member").mkdir(parents=True)
    assert read(ETCD_DATA_DIR=typed).data_dir == typed


def test_an_existing_member_is_not_told_to_leave_its_data(read, tmp_path):
    (tmp_path / "default.etcd/member").mkdir(parents=True)
    assert read(ETCD_DATADIR="/data").data_dir == "default.etcd"
