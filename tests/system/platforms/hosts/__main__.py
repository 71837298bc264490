"""Builds what the guests need, and runs the tests in namespaces of their own."""

import argparse
import os
import shutil
import sys
from pathlib import Path

from tests.system.platforms.hosts import build

PARTS = {"systemd": (build.host,), "docker": (build.node,), "kubelet": (build.node, build.coredns)}
_PACKAGES = {
    "buildah": "buildah",
    "cc": "gcc",
    "debootstrap": "debootstrap",
    "ip": "iproute2",
    "mkfs.ext4": "e2fsprogs",
    "qemu-img": "qemu-utils",
    "qemu-system-x86_64": "qemu-system-x86",
    "ssh": "openssh-client",
}
_NETWORK = f"""
    ip link set lo up
    ip link add name guests address 52:54:00:00:00:fe up type bridge
    ip address add {build.GATEWAY}/24 dev guests
    ip route add 10.1.0.0/24 via {build.ADDRESSES["node"]}
    mount --bind "$0" /etc/resolv.conf
    "$@"; exit
"""


def main():
    parser = argparse.ArgumentParser("make test-hosts ARGS=", epilog="Other arguments are passed to pytest.")
    parser.add_argument("--only", choices=PARTS, action="append", help="run only this part")
    parser.add_argument("--no-build", action="store_true", help="use the last build, even if it is outdated")
    options, for_pytest = parser.parse_known_args()
    if os.geteuid() != 0 or os.uname().machine != "x86_64":
        parser.error("the guests can only be built by root on x86-64")
    if missing := [package for program, package in _PACKAGES.items() if not shutil.which(program)]:
        parser.error(f"first run: apt-get install {' '.join(missing)}")
    parts = options.only or PARTS
    for part in () if options.no_build else parts:
        for step in PARTS[part]:
            build.make(step)
    resolver = build.CACHE / "resolv.conf"
    resolver.write_text(f"nameserver {build.GATEWAY}\nsearch cluster.local\noptions ndots:5\n")
    os.execlp(
        "unshare", "unshare", "--net", "--pid", "--mount-proc", "--fork", "--kill-child",
        "bash", "-ec", _NETWORK, resolver, sys.executable, "-m", "pytest", "-vvxrP", "--durations=0",
        "--timeout=3600", "-otmp_path_retention_policy=all",
        *(Path(__file__).with_name(f"test_{part}.py") for part in parts), *for_pytest,
    )  # fmt: skip


if __name__ == "__main__":
    main()
