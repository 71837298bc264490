"""The archive of a server in bare Debian 12 and 13, without Python and CAs: ``make test-artifacts``.

An unprivileged user runs it from a read-only directory. The only peers are those of the tests, on loopback.
"""

import json
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import psutil
import pytest
from pyrage import x25519

from kvorum import __version__
from tests.features.archive.small_s3 import URL, SmallS3, use_store
from tests.features.archive.support import archiving
from tests.support.certificates import Authority
from tests.support.clients.console import console_of
from tests.support.process import Member, Program, clean_environment
from tests.support.waiting import wait_until
from tests.system.deploy.files import ROOT
from tests.system.docs.test_wheels import run
from tests.system.platforms.hosts import build

HOME = "/srv/my servers/kvorum"
USER_ID = 65534
DEBIAN_CAS, RHEL_CAS = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
)
# The mounts end with the command. The test's directory has the same path inside and outside.
_ENTER = f"""
    root=$0 shared=$1; shift
    mount -t proc proc "$root/proc"; mount --rbind /dev "$root/dev"
    mount --bind -o ro "$root/srv" "$root/srv"
    mount --bind "$shared/etc/ssl" "$root/etc/ssl"; mount --bind "$shared/etc/pki" "$root/etc/pki"
    (umask 022; mkdir -p "$root$shared"); mount --bind "$shared" "$root$shared"
    exec unshare --root="$root" --wd="$shared" --setgid={USER_ID} --setuid={USER_ID} env "$@"
"""
_CONNECT = """
import http.client, ssl, sys
context = ssl.create_default_context()
context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the certificates of the tests have no key identifiers
http.client.HTTPSConnection("127.0.0.1", int(sys.argv[1]), context=context).connect()
"""


@dataclass
class Machine:
    root: Path
    shared: Path

    def command(self, program):
        return "unshare", "--mount", "sh", "-ec", _ENTER, str(self.root), str(self.shared), program

    def attempt(self, name, *words, **variables):
        """Run a command of the archive, or the program at an absolute path."""
        command = *self.command(os.path.join(HOME, "bin", name)), *map(str, words)
        return subprocess.run(command, env=clean_environment(variables), capture_output=True, text=True)

    def run(self, name, *words, **variables):
        done = self.attempt(name, *words, **variables)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def member(self, name, *flags, **options):
        program = Program("kvorum", self.command(f"{HOME}/bin/kvorum"))
        return Member(program, self.shared / name, flags=flags, **options)


def pack(tree, directory):
    script = ROOT / "scripts/package/server/archive.py"
    run("env", f"PYTHONPATH={ROOT / 'dist/server-tools'}", sys.executable, script, tree, directory)
    (found,) = directory.glob(f"kvorum-{__version__}-linux-*.tar.gz")
    return found


@pytest.fixture(scope="module")
def archive(tmp_path_factory):
    return pack(ROOT / "dist/server", tmp_path_factory.mktemp("archive"))


@pytest.fixture(scope="module", params=[build.debian, build.debian13], ids=["debian12", "debian13"])
def root(request, archive, tmp_path_factory):
    """A bare system that has unpacked the archive with its own programs, run it, and then moved it."""
    build.make(request.param)
    root = tmp_path_factory.mktemp("root")
    run("cp", "-aT", build.CACHE / request.param.__name__, root)
    run("cp", archive, root / "root")
    script = f"""
        test -z "$(command -v python3 cc)"
        cd /root; tar -xf kvorum-*.tar.gz; kvorum-*/bin/kvorum --version
        mkdir -p /etc/ssl /etc/pki "$(dirname "{HOME}")"; mv kvorum-*/ "{HOME}"
    """
    run("chroot", root, "sh", "-ec", script, PATH="/usr/sbin:/usr/bin")
    return root


@pytest.fixture
def machine(root, tmp_path, monkeypatch):
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR", "TMPDIR"):
        monkeypatch.delenv(name, raising=False)
    for folder in ("etc/ssl", "etc/pki"):
        (tmp_path / folder).mkdir(parents=True)
    os.chown(tmp_path, USER_ID, USER_ID)
    return Machine(root, tmp_path)


def test_the_archive_is_small_and_has_the_units_and_licenses(archive):
    assert archive.stat().st_size <= 40_000_000
    names = {name.partition("/")[2] for name in run("tar", "-tf", archive).splitlines()}
    assert {"install-service", "share/systemd/kvorum.service", "share/man/man1/kvorumctl.1"} <= names
    licenses = "README kvorum/NOTICE python/LICENSE openssl/LICENSE.txt gcc/COPYING3 libffi/LICENSE"
    assert {f"share/licenses/{name}" for name in licenses.split()} <= names
    assert any(name.endswith("/LICENSE.mypyc") for name in names)


def test_the_check_of_a_tree_refuses_what_it_needs_from_this_machine(tmp_path):
    run("cp", "/usr/bin/tar", tmp_path)
    (tmp_path / "settings").write_text("prefix=/var/tmp/build")
    (tmp_path / "link").symlink_to("/usr/bin/tar")
    command = sys.executable, ROOT / "scripts/package/server/check.py", tmp_path, "/var/tmp/build"
    variables = {"PYTHONPATH": str(ROOT / "dist/server-tools")}
    done = subprocess.run(command, env=variables, capture_output=True, text=True)
    assert done.returncode == 1
    assert {
        "tar needs GLIBC_2.34",
        "tar needs the machine's libacl.so.1",
        "settings names /var/tmp/build",
        "link is a link to /usr/bin/tar",
    } <= set(done.stderr.splitlines())


def test_the_version_names_the_bundled_python_and_openssl(machine):
    facts = dict(line.split(": ") for line in machine.run("kvorum", "--version").splitlines())
    pinned = (ROOT / f"requirements/conda-{os.uname().machine}.txt").read_text()
    assert f"/python-{facts['Python Version'].removeprefix('CPython ')}-" in pinned
    assert f"/openssl-{facts['OpenSSL Version'].split()[0]}-" in pinned
    assert facts["Build"] == "compiled"


def test_the_commands_ignore_pythons_variables_and_pass_them_on(machine):
    (machine.shared / "kvorum.py").write_text("raise SystemExit('the wrong module')")
    (ctl := machine.shared / "etcdctl").symlink_to(f"{HOME}/bin/kvorumctl")
    (etcd := machine.shared / "etcd").symlink_to(f"{HOME}/bin/kvorum")
    variables = {"PYTHONPATH": str(machine.shared), "PYTHONHOME": "/nowhere"}
    assert machine.run(ctl, "version", **variables).startswith("etcdctl version")
    with Member(
        Program("kvorum", machine.command(str(etcd))), machine.shared / "data", env=variables
    ) as member:
        shown = psutil.Process(member.pid)
        assert (shown.name(), shown.cmdline()[0]) == ("etcd", str(etcd))
        printed = machine.run(ctl, f"--endpoints={member.endpoint}", "lock", "name", "env", **variables)
    passed_on = {line for line in printed.splitlines() if not line.startswith("ETCD_LOCK_")}
    assert passed_on == set(machine.run("/usr/bin/env", **variables).splitlines())


def test_the_bytecode_is_used_and_the_time_zones_are_the_machines(machine):
    program = "import kvorum.member.process.lifecycle, kvorum.tools.ctl.main"
    loaded = machine.attempt("python3", "-Ivc", program).stderr.splitlines()
    sources = [line for line in loaded if line.startswith("# code object from")]
    assert sources
    assert all(line.endswith(".pyc'") for line in sources)
    program = "import zoneinfo; print(zoneinfo.ZoneInfo('Europe/Berlin'))"
    assert machine.run("python3", "-Ic", program) == "Europe/Berlin\n"


def test_a_backup_a_scrub_and_the_console_work(machine):
    with machine.member("data") as member:
        ctl = "kvorumctl", f"--endpoints={member.endpoint}"
        machine.run(*ctl, "put", "colour", "green")
        machine.run(*ctl, "user", "add", "ada:lovelace")
        machine.run(*ctl, "snapshot", "save", "backup.db")
        machine.run(*ctl, "defrag")
        assert {one["result"] for one in json.loads(machine.run(*ctl, "scrub", "-w", "json"))} == {"intact"}
        console = console_of(member)
        assert console.call("check_yaml", text="a:    1", indent=True)["indented"].strip() == "a: 1"
    machine.run("kvorumutl", "snapshot", "restore", "backup.db", "--data-dir=restored")
    with machine.member("restored") as member:
        assert (
            machine.run("kvorumctl", f"--endpoints={member.endpoint}", "get", "colour") == "colour\ngreen\n"
        )


@pytest.mark.parametrize("place", [DEBIAN_CAS, RHEL_CAS, "SSL_CERT_FILE", "SSL_CERT_DIR"])
def test_tls_and_an_encrypted_archive_in_s3_use_the_machines_cas(machine, monkeypatch, place):
    authority, key = Authority(machine.shared / "tls"), x25519.Identity.generate()
    pair = authority.issue("server")
    (machine.shared / "key.txt").write_text(f"{key}\n")
    with SmallS3(pair) as s3:
        use_store(monkeypatch, AWS_ENDPOINT_URL=s3.endpoint)
        assert "certificate" in machine.attempt("kvorumutl", "archive", "list", URL).stderr
        if place == "SSL_CERT_FILE":
            monkeypatch.setenv(place, str(authority.path))
        elif place == "SSL_CERT_DIR":
            run("install", "-D", authority.path, folder := machine.shared / "cas/ours.pem")
            run("openssl", "rehash", folder.parent)
            monkeypatch.setenv(place, str(folder.parent))
        else:
            run("install", "-D", authority.path, f"{machine.shared}{place}")
        run("chmod", "-R", "a+rX", machine.shared)
        machine.run("python3", "-Ic", _CONNECT, s3.server_port)

        flags = archiving(URL, f"--archive-recipient={key.to_public()}")
        flags += [f"--cert-file={pair.cert}", f"--key-file={pair.key}"]
        with machine.member("data", *flags, client_scheme="https") as member:
            machine.run("kvorumctl", f"--endpoints={member.url}", "put", "colour", "green")
            verify = "kvorumutl", "archive", "verify", "--restore", "--archive-identity=key.txt", URL
            wait_until(lambda: "restored revision 2" in machine.attempt(*verify).stdout, "the archive", 600)
        assert any(b"age-encryption.org" in content for content in s3.objects.values())
