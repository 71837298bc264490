"""``make run`` and ``make test`` on machines that are unlike the developer's: ``make test-machines``.

Each machine is a minimal Debian with conda-forge's Python, make and the certificates for the package index.
An unprivileged user has the source without ``.git``. A run takes minutes, so each machine differs in many
ways at once. Only the installations have a network, because ``make run`` needs the ports 2379 and 2380.
"""

import os
import shlex
import subprocess
from typing import NamedTuple

import pytest

from tests.release_runner.checkout import copy_source
from tests.support.surroundings import PROXIES
from tests.system.platforms.hosts import build

DEBIANS_HOSTS = "127.0.0.1 localhost\n127.0.1.1 Laptop.example Laptop\n::1 localhost ip6-localhost\n"
PROXY = "export {http,https,all,grpc}_proxy=http://127.0.0.1:9 {HTTP,HTTPS,ALL}_PROXY=http://127.0.0.1:9"
OPERATOR = """
    export ETCD_NAME=mine ETCD_LOG_LEVEL=warn ETCD_MAX_TXN_OPS=1 KVORUM_ETCD_VERSION=3.5.1
    export ETCDCTL_API=3 ETCDCTL_ENDPOINTS=127.0.0.1:2379 ETCDCTL_WRITE_OUT=fields
    export AWS_ENDPOINT_URL=http://127.0.0.1:9 OTEL_SDK_DISABLED=true
"""
ONE_CORE = f"taskset -cp {max(os.sched_getaffinity(0))} $$"


class Machine(NamedTuple):
    """``profile`` runs in the user's shell."""

    system: object
    profile: str
    hosts: str = DEBIANS_HOSTS
    has_ipv6: bool = True
    has_terminal: bool = False
    packages: str = ""


MACHINES = {
    "debian12": Machine(
        build.debian,
        f"umask 077; ulimit -n 1024; ulimit -Sn 256; export LC_ALL=C TZ=NST+3:30 TERM=dumb; {PROXY}",
        hosts="127.0.0.1 localhost\n::1 localhost\n",
        has_ipv6=False,
    ),
    "debian13": Machine(
        build.debian13,
        f"umask 002; export LC_ALL=de_DE LANGUAGE=de TZ=LINT-14 COLUMNS=40 FORCE_COLOR=1 {OPERATOR}",
        has_terminal=True,
        packages="locales",
    ),
    "one-core": Machine(
        build.debian13,
        f"umask 000; {ONE_CORE}",
        hosts="127.0.0.1 localhost Laptop\n",
        packages="curl git procps",
    ),
    "many-cores": Machine(build.debian, "umask 027; export PYTHON_CPU_COUNT=128 NO_COLOR=1"),
}

_ENTER = """
    hostname Laptop
    mount --bind . .; cd "$PWD"
    mount -t proc proc proc; mount -t sysfs -o ro sysfs sys
    mount -t tmpfs -o mode=755 dev dev; cp -a /dev/{null,zero,full,*random,tty,fd,std*} dev
    mkdir -m 1777 dev/shm dev/pts
    mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts; ln -s pts/ptmx dev/ptmx
    pivot_root . mnt; umount --lazy /mnt
    cd ~/kvorum
    PATH=/opt/python/bin:/usr/bin setpriv --reuid=user --regid=user --init-groups bash -ec "$0"; exit
"""
_SERVE = """
    ctl() { env -i .venv/bin/kvorumctl --dial-timeout=120s --command-timeout=120s "$@"; }
    make run >~/member.log 2>&1 &
    trap 'tail ~/member.log' ERR
"""


def prepare(machine, root):
    """Install the machine's packages in ``root``, and give its user the source."""
    build._copy_root(machine.system.__name__, root)
    script = f"""
        echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/quick
        echo de_DE ISO-8859-1 >/etc/locale.gen
        apt-get update
        apt-get install -y --no-install-recommends make ca-certificates {machine.packages}
        useradd --home-dir /srv/user user; chown -R user: /srv/user
    """
    copy_source(root / "srv/user/kvorum")
    build._inside(root, script)
    build._copy_download_settings(root)  # ca-certificates has replaced one
    (root / "etc/hosts").write_text(machine.hosts)
    build._run(
        "micromamba", "create", "-qy", "--always-copy", "--override-channels", "-c", "conda-forge",
        "-p", root / "opt/python", "--relocate-prefix", "/opt/python", "python=3.15",
    )  # fmt: skip


def run(machine, root, script, *, is_online=False):
    """Run a script as the user. Its processes end with it."""
    command, enter = ["unshare", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child"], _ENTER
    variables = {"PATH": "/usr/sbin:/usr/bin", "HOME": "/srv/user", "SHELL": "/bin/bash"}
    if is_online:
        variables |= PROXIES
    else:
        command.append("--net")
        ipv6 = f"echo {int(not machine.has_ipv6)} >/proc/sys/net/ipv6/conf/all/disable_ipv6"
        enter, script = f"{ipv6}; ip link set lo up {enter}", f"{machine.profile}\n{script}"
    if machine.has_terminal:
        script = shlex.join(["script", "-qec", f"set -e; {script}", "/dev/null"])
    command += ["bash", "-ec", enter, script]
    status = subprocess.call(command, cwd=root, env=variables, stdin=subprocess.DEVNULL)
    assert status == 0, script


@pytest.mark.parametrize("name", MACHINES)
def test_the_quick_tests_pass_beside_a_member_and_leave_it_alone(name, tmp_path):
    machine, root = MACHINES[name], tmp_path / "root"
    build.make(machine.system)
    prepare(machine, root)
    run(machine, root, "make .venv/.run", is_online=True)
    run(machine, root, f"{_SERVE} ctl put colour green")
    run(machine, root, "make dev", is_online=True)
    script = """
        test "$(ctl get colour --print-value-only)" = green
        before=$(ctl get colour -w json)
        CI=true make test # a test that needs a missing program fails, instead of being left out
        test "$(ctl get colour -w json)" = "$before"
    """
    run(machine, root, _SERVE + script)


def test_the_quick_tests_pass_with_compiled_modules(tmp_path):
    machine, root = Machine(build.debian13, "", packages="gcc libc6-dev"), tmp_path / "root"
    build.make(machine.system)
    prepare(machine, root)
    run(machine, root, "make dist/unpacked install dev", is_online=True)
    run(machine, root, "installed/bin/kvorum --version | grep -x 'Build: compiled'")
    run(machine, root, "PYTHONPATH=$PWD/dist/unpacked make test")
