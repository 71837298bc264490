"""Installs the programs that guides ask their readers to install. ``make test-guides`` downloads them."""

import compileall
import os
import shlex
import sys

from tests.support import peers
from tests.system.docs.pages import ROOT
from tests.system.upgrades.old_releases import LAST_RELEASE, source_of


def _patroni(host):
    peers.program("pg_ctlcluster")
    if os.geteuid():
        peers.leave_out("no second user for PostgreSQL without root")
    packages = ROOT / "dist/patroni"
    for name in ("patroni", "patronictl"):
        script = peers.program(str(packages / "bin" / name))
        command = shlex.join(["env", f"PYTHONPATH={packages}", sys.executable, script])
        host.write(f"/opt/patroni/bin/{name}", f'#!/bin/sh\nexec {command} "$@"\n').chmod(0o755)
    host.add_user("postgres")
    sockets = host.root / "var/run/postgresql"
    sockets.mkdir(parents=True)
    sockets.chmod(0o1777)


def _coredns(host):
    peers.program("dig")
    (host.root / "local/bin/coredns").symlink_to(peers.program(str(ROOT / "dist/coredns/bin/coredns")))
    host.add_user("coredns")


def _last_release(host):
    source = source_of(LAST_RELEASE)
    compileall.compile_dir(source, quiet=1)
    setting = f'[Service]\nEnvironment="PYTHONPATH={source}"\n'
    host.write("/etc/systemd/system/kvorum.service.d/last-release.conf", setting)


INSTALLERS = {"patroni": _patroni, "coredns": _coredns, "last release": _last_release}
"""By the words after ``given``."""
