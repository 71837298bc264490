"""A setting that asks for protection, or names the data's place, takes effect or prevents the start."""

import pytest

from kvorum.config.settings import ConfigError
from kvorum.config.sources import load
from kvorum.telemetry.logging import Logger

CLIENTS, PEERS = "client-transport-security:\n  ", "peer-transport-security:\n  "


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
        ({"ETCD_CLIENT_CERT_AUHT": "true"}, "client-cert-auth"),
        ({"ETCD_PEER_TRUSTED_CAFILE": "ca", "ETCD_PEER_CERT_FILE": "a"}, "peer-trusted-ca-file"),
        ({"ETCD_ARCHIVE_RECIPIENTS": "age1"}, "archive-recipient"),
        ({"ETCD_CA_FILE": "ca", "ETCD_CERT_FILE": "a"}, "trusted-ca-file"),
        ({"ETCD_DATADIR": "/data"}, "data-dir"),
        ({"ETCD_CONFIGFILE": __file__}, "config-file"),
        ({"file": "data_dir: /data"}, "data-dir"),
        ({"file": "name: a\nETCD_WAL_DIR: /wal"}, "wal-dir"),
        ({"file": f"{CLIENTS}client-cert-auht: true"}, "client-cert-auth"),
        ({"file": f"{CLIENTS}crl-file: list"}, "client-crl-file"),
        ({"file": f"{CLIENTS}data-dir: /data"}, "data-dir"),
        ({"file": f"{PEERS}peer-client-cert-auth: true"}, "peer-client-cert-auth"),
        ({"file": f"{PEERS}ca-file: ca\n  cert-file: a"}, "peer-trusted-ca-file"),
        ({"file": "peer-transport-securty:\n  cert-file: a"}, "peer-cert-file"),
        ({"file": "name: a", "flags": "--client-cert-auth"}, "client-cert-auth"),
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
        {"ETCD_CA_FILE": "ca", "ETCD_CERT_FILE": "a", "ETCD_TRUSTED_CA_FILE": "ca"},
        {"ETCD_DATADIR": "/data", "flags": "--data-dir=/data"},
        {"file": f"{PEERS}ca-file: ca\n  trusted-ca-file: ca"},
        {"file": f"{PEERS}ca-file:\n  peer-client-cert-auth: false\nsnapshot-cuont: 5"},
        {"file": "data-dir: /a", "ETCD_DATA_DIR": "/b", "ETCD_AUTO_TLS": "false", "ETCD_NAME": "b"},
    ],
)
def test_ordinary_leftovers_are_no_obstacle(read, given):
    assert read(**given).name == "default"


@pytest.mark.parametrize("typed", ['"data"', "data # the disk", "data\r", "data "])
def test_a_directory_with_stray_text_is_used_only_if_a_member_is_there(read, tmp_path, typed):
    with pytest.raises(ConfigError, match=r"variable ETCD_DATA_DIR .* part of the value"):
        read(ETCD_DATA_DIR=typed)
    (tmp_path / typed / "member").mkdir(parents=True)
    assert read(ETCD_DATA_DIR=typed).data_dir == typed


def test_an_existing_member_is_not_told_to_leave_its_data(read, tmp_path):
    (tmp_path / "default.etcd/member").mkdir(parents=True)
    assert read(ETCD_DATADIR="/data").data_dir == "default.etcd"
