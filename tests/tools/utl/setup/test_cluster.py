"""``kvorumutl cluster`` writes folders that a member accepts, and never replaces a key or an edit."""

from pathlib import Path

import pytest

from kvorum.config.env_file import read_variables
from kvorum.config.sources import load
from kvorum.telemetry.logging import Logger
from tests.tools.utl.cert.conftest import contents

CREATE = "create 127.0.0.1 127.0.0.2,second --archive-url"


@pytest.fixture
def cluster(kvorumutl, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def run(line, refused=""):
        before = contents()
        done = kvorumutl("cluster", *line.split())
        assert bool(done.status) == bool(refused), done
        assert refused in done.stderr
        assert not refused or contents() == before

    return run


def test_an_added_host_gets_the_edits_and_no_other_host_changes(cluster):
    cluster(f"{CREATE} /mnt/backup")
    with open("127.0.0.1/kvorum.env", "a") as file:
        file.write("ETCD_MAX_TXN_OPS=256\n")
    before = contents()
    cluster("add ::1")
    assert [path for path, data in before.items() if contents()[path] != data] == ["admin/client.env"]
    assert read_variables(Path("admin/client.env"))["ETCDCTL_ENDPOINTS"].endswith(",https://[::1]:2379")
    config = load([], read_variables(Path("::1/kvorum.env")), Logger(()))
    config.validate()
    config.verify_join_existing()
    assert [*config.initial_members()] == ["127.0.0.1", "127.0.0.2", "::1"]
    assert (config.max_txn_ops, config.initial_cluster_state) == (256, "existing")


def test_mistakes_and_repeated_steps_write_nothing(cluster):
    cluster("add 127.0.0.3", refused="has a kvorum.env")
    cluster("create 127.0.0.1", refused="give --archive-url")
    cluster(f"{CREATE} backups", refused="give --archive-url")
    cluster(f"{CREATE} file://host/backups", refused="may be a host or a path")
    cluster("create 127.0.0.1,127.0.0.2,127.0.0.3 --archive-url /b", refused="separate hosts by spaces")
    cluster("create 127.0.0.1 localhost --archive-url /b", refused="are the same host")
    cluster("create admin --archive-url /b", refused="administrator's folder")
    cluster(f"{CREATE} /mnt/backup")
    cluster(f"{CREATE} /mnt/backup", refused="kvorumutl cluster add")
    cluster("add 127.0.0.2", refused="already exists")


@pytest.mark.parametrize("flag", ["", "--with-aws-keys"])
def test_the_keys_of_the_shell_reach_the_hosts_only_on_request(cluster, monkeypatch, flag):
    place = {"AWS_ENDPOINT_URL": "http://127.0.0.1:9"}
    keys = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
    for name, value in (place | keys).items():
        monkeypatch.setenv(name, value)
    cluster(f"{CREATE} s3://backups/kvorum {flag}")
    found = read_variables(path := Path("127.0.0.1/kvorum.env"))
    assert {name: found[name] for name in found if "AWS" in name} == place | (keys if flag else {})
    assert path.stat().st_mode & 0o077 == 0
