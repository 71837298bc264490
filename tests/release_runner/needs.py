"""What a stage needs of the machine: programs, files and "root"."""

import os
import shutil

from tests.support import peers

_FROM_PEERS = {
    *("chromium", "etcd", "ip", "nft", "nginx", "npm", "tc"),
    *(peers.ETCD_3_7, peers.HELM, peers.MINIO),
}
_PACKAGES = {
    "buildah": "buildah",
    "cc": "build-essential",
    "debootstrap": "debootstrap",
    "gcc": "build-essential",
    "mkfs.ext4": "e2fsprogs",
    "mvn": "maven",
    "qemu-aarch64": "qemu-user",
    "qemu-img": "qemu-utils",
    "qemu-system-x86_64": "qemu-system-x86",
    "ssh": "openssh-client",
    "wine": "wine",
}
_OTHERS = {
    "/dev/fuse": "modprobe fuse",
    "/dev/loop-control": "modprobe loop",
    "apt-get": "use Debian or Ubuntu",
    "cargo": "rustup default stable, with rustup from https://rustup.rs",
    "go": "install Go from https://go.dev/dl, and add it to PATH",
    "micromamba": "install it as https://mamba.readthedocs.io describes",
    "postgres": "apt-get install postgresql, and add /usr/lib/postgresql/VERSION/bin to PATH",
    "root": "run the command as root",
}


def missing(needs):
    """Return those of the needs that this machine lacks."""
    return [need for need in needs if not _has(need)]


def _has(need):
    if need == "root":
        return os.geteuid() == 0
    return os.path.exists(need) if os.path.isabs(need) else shutil.which(need)


def remedies(needs):
    """Yield a line for each step that provides some of the needs, with one command for all packages."""
    needs = sorted(set(needs))
    if packaged := [need for need in needs if need in _PACKAGES]:
        yield f"{', '.join(packaged)}: apt-get install {' '.join(sorted({*map(_PACKAGES.get, packaged)}))}"
    for need in needs:
        if need not in _PACKAGES and need not in _FROM_PEERS:
            yield f"{need}: {_OTHERS.get(need, 'no remedy is known')}"
    if built := [os.path.basename(need) for need in needs if need in _FROM_PEERS]:
        yield f"{', '.join(built)}: make peers, which needs root, Go and micromamba"
