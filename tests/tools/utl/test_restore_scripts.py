"""What the restore scripts of common deployments do, so that no new refusal breaks them unnoticed."""

import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from tests.support import process
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member, clean_environment

pytestmark = pytest.mark.slow

_MEMBER: Final = '--name "$NAME" --initial-cluster "$NAME=$PEER" --initial-advertise-peer-urls "$PEER"'
SCRIPTS: Final = {
    "Kubespray restores with the variables of a connection set": f"""
        export ETCDCTL_API=3 ETCDCTL_ENDPOINTS=https://127.0.0.1:1 ETCDCTL_CACERT=ca.pem ETCDCTL_CERT=a.pem
        kvorumctl snapshot restore "$SAVED" {_MEMBER} --initial-cluster-token k8s_etcd --data-dir data""",
    "Kubespray backs up into a folder that exists": """
        mkdir data
        kvorumctl backup --data-dir "$OLD" --backup-dir data""",
    "Bitnami restores one replica into its empty volume, without the flags of a member": """
        mkdir -m 775 data
        export ETCD_NAME=etcd-0 ETCD_DATA_DIR=data
        kvorumctl snapshot restore "$SAVED" --data-dir data
        chmod -R 700 data""",
    "guides for kubeadm put the flags first, and pass certificates": """
        kvorumctl --write-out=table snapshot status "$SAVED"
        kvorumctl --data-dir data --endpoints=https://127.0.0.1:1 --cacert=ca.crt --cert=a.crt --key=a.key \\
            snapshot restore "$SAVED" """,
    "guides for Kubernetes bump the revision": f"""
        kvorumutl --data-dir data snapshot restore "$SAVED" {_MEMBER} \\
            --bump-revision 1000000000 --mark-compacted""",
    "OpenShift restores inside the data directory, and moves the result up": f"""
        mkdir data
        kvorumctl snapshot restore "$SAVED" {_MEMBER} --initial-cluster-token new-1 --data-dir=data/restore-1
        mv data/restore-1/* data/
        rmdir data/restore-1""",
    "Rancher passes an endpoint in brackets, and moves the result": f"""
        mkdir data
        kvorumctl '--endpoints=[127.0.0.1:1]' --cacert ca.pem --cert a.pem --key a.key snapshot restore \\
            "$SAVED" --data-dir=restore/ {_MEMBER} --initial-cluster-token=etcd-cluster-1
        mv restore/* data/""",
    "a guide moves the killed member aside, and restores its database": """
        cp -r --sparse=always "$OLD/member" member.bak
        kvorumctl snapshot restore member.bak/snap/db --skip-hash-check=true
        mv default.etcd data""",
    "a guide copies a backup over the database, and restores that": """
        cp -r --sparse=always "$OLD" old
        cp "$SAVED" old/member/snap/db
        kvorumutl snapshot restore old/member/snap/db --data-dir data""",
}


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    """A killed member, and its backup."""
    folder = tmp_path_factory.mktemp("scripts")
    with Member(process.kvorum(), folder / "old") as member, Client(member.endpoint) as client:
        client.put(b"colour", b"green")
        Etcdctl(member.endpoint).run("snapshot", "save", str(folder / "saved.db"))
        member.kill()
    return {"OLD": str(folder / "old"), "SAVED": str(folder / "saved.db")}


@pytest.mark.parametrize("name", SCRIPTS)
def test_a_member_serves_after_the_script(name, old, tmp_path):
    member = Member(process.kvorum(), tmp_path / "data")
    env = clean_environment() | old | {"NAME": member.name, "PEER": member.peer_url}
    env["PATH"] = f"{Path(sys.executable).parent}:{env['PATH']}"
    done = subprocess.run(["sh", "-ec", SCRIPTS[name]], cwd=tmp_path, env=env, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    with member, Client(member.endpoint) as client:
        assert client.get(b"colour") == b"green"
