"""The stages of a release, the shorter ones first. ``test_stages.py`` checks that they leave no test out."""

import os
import shutil
from typing import NamedTuple

from tests.support import peers


class Stage(NamedTuple):
    """A make target with its variables, and the programs, files or "root" without which it cannot run."""

    target: str
    variables: tuple[str, ...] = ()
    needs: tuple[str, ...] = ()

    def missing(self):
        """Return what this machine lacks."""
        return [need for need in self.needs if not _has(need)]


def _has(need):
    if need == "root":
        return os.geteuid() == 0
    return os.path.exists(need) if os.path.isabs(need) else shutil.which(need)


_PEERS = "etcd", peers.ETCD_3_7, peers.MINIO
_CONDA = *_PEERS, "micromamba"

STAGES = (
    Stage("peers"),
    Stage("docs"),
    Stage("test-types"),
    Stage("test-compiled", ("ONLY=not long",), (*_PEERS, "cc")),
    Stage("test-debian", needs=(*_PEERS, "/usr/bin/python3")),
    Stage("test-newest", needs=_CONDA),
    Stage("test-sanitized", needs=("micromamba", "gcc")),
    Stage("test-pythons", needs=_CONDA),
    Stage("test-windows", needs=("wine", "micromamba")),
    Stage("test-browser", ("ARGS=-m 'slow or not slow'",), (*_PEERS, "chromium")),
    Stage("test-guides", needs=(*_CONDA, "cc", "root")),
    Stage("test-long", ("ONLY=not interpreted",), _PEERS),
    Stage("test-stress", needs=_PEERS),
    Stage("differential", needs=_PEERS),
    Stage("soak", needs=_PEERS),
    Stage("power-cuts", needs=("root", "/dev/fuse", "/dev/loop-control", "mkfs.ext4")),
    Stage("damage"),
    Stage("test-arm64", needs=("qemu-aarch64", "apt-get")),
    Stage("test-deb", needs=("root", "debootstrap", "ip")),
    Stage("test-artifacts", needs=(*_CONDA, "root", "debootstrap", "dh", "ip", peers.HELM)),
    Stage("test-machines", needs=("root", "debootstrap", "ip", "micromamba")),
    Stage("test-network", needs=(*_PEERS, "nft", "tc")),
    Stage("test-kubernetes", needs=_CONDA),
    Stage("test-helm", needs=(*_CONDA, "root", peers.HELM)),
    Stage(
        "ecosystem", needs=(*_CONDA, "go", "npm", "mvn", "cargo", "postgres", "nginx", "cc", "uwsgi_python3")
    ),
    Stage("slow", needs=_CONDA),
    Stage(
        "test-hosts",
        needs=(*_CONDA, "root", "buildah", "debootstrap", "qemu-img", "qemu-system-x86_64", "ssh"),
    ),
    Stage("sim-seeds"),
    Stage("sim-model"),
)
