"""Builds the image and the guests' disks in ``dist/hosts``. A step runs again only if its inputs change."""

import fcntl
import hashlib
import inspect
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

from tests.release_runner.checkout import export_commit
from tests.system.deploy.files import ROOT, instructions
from tests.system.upgrades.old_releases import LAST_RELEASE

CACHE = ROOT / "dist/hosts"
IMAGE = "docker.io/library/kvorum:latest"
IMAGE_COMMIT = "0123abcd"
"""It is not the checkout's, because the image is kept until its files change."""
ADDRESSES = {f"host{number}": f"10.0.0.{number}" for number in range(1, 5)} | {"node": "10.0.0.10"}
GATEWAY = "10.0.0.254"
"""The address of the tests, the control plane and the DNS server."""

FILES = Path(__file__).with_name("files")
_SOURCE = (
    ".python-version", "Makefile", "pyproject.toml", "README.md", "LICENSE", "NOTICE", "requirements",
    "scripts", "src", "deploy/completions", "deploy/install-service", "deploy/kvorum.env", "deploy/systemd",
)  # fmt: skip
_FOR_IMAGE = (".dockerignore", "deploy/Dockerfile", "deploy/entrypoint.sh", "deploy/healthcheck")
_FOR_DOWNLOADS = ("/etc/resolv.conf", "/etc/pip.conf", "/etc/ssl/certs/ca-certificates.crt")


def _run(*words, **options):
    return subprocess.run(list(map(str, words)), check=True, **options)


def _inside(root, script):
    """Run a script in another root directory. Its mounts and processes end with it."""
    mounts = 'mount --bind "$1" "$1"; cd "$1"; mount -t proc proc proc; mount --rbind /dev dev'
    variables = {"PATH": "/usr/sbin:/usr/bin", "HOME": "/root", "DEBIAN_FRONTEND": "noninteractive"}
    variables |= {name: value for name, value in os.environ.items() if name.lower().endswith("_proxy")}
    _run(
        "unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child",
        "sh", "-ec", f'{mounts}; exec chroot . sh -ec "$2"', "sh", root, script, env=variables,
    )  # fmt: skip


def _copy_root(name, target):
    """Copy a root directory, and let it download packages as this machine does."""
    _run("cp", "-aT", CACHE / name, target)
    _copy_download_settings(target)


def _copy_download_settings(target):
    for path in filter(os.path.exists, _FOR_DOWNLOADS):
        _run("install", "-Dm644", path, f"{target}{path}")


def run_online(root, script):
    """Run a script in a root directory, with this machine's network and its settings for downloads."""
    _copy_download_settings(root)  # each time, because installing ca-certificates replaces one of them
    _inside(root, script)


def _pack(root):
    """Configure a root directory as a guest, and replace it with the file ``disk``."""
    _run("cp", "-rT", "--no-preserve=mode", FILES, root)
    (root / "etc/resolv.conf").write_text("")
    names = {"localhost": "127.0.0.1"} | ADDRESSES
    (root / "etc/hosts").write_text("".join(f"{address} {name}\n" for name, address in names.items()))
    for name, address in ADDRESSES.items():
        network = f"[Match]\nName=eth0\nHost={name}\n[Network]\nAddress={address}/24\nGateway={GATEWAY}\n"
        (root / f"etc/systemd/network/{name}.network").write_text(network)
    _run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0", "-d", root, root.with_name("disk"), "16G")
    shutil.rmtree(root)


def _tracked(*names):
    words = "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *names
    listed = _run(*words, cwd=ROOT, capture_output=True, text=True).stdout
    return sorted(name for name in listed.split("\0") if (ROOT / name).is_file())


def debian(target):
    _run("unshare", "--mount", "debootstrap", "--variant=minbase", "bookworm", target)


def debian13(target):
    _run("unshare", "--mount", "debootstrap", "--variant=minbase", "trixie", target)


def guest(target):
    """The packages of all guests. One SSH key opens each of them."""
    _copy_root("debian", target)
    script = r"""
        printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d
        echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/quick
        apt-get update
        apt-get install -y --no-install-recommends systemd-sysv dbus linux-image-cloud-amd64 zstd procps \
          openssh-server iproute2 curl jq openssl ca-certificates nfs-kernel-server prometheus \
          docker.io containerd containernetworking-plugins
        apt-get clean
        systemctl enable systemd-networkd
        systemctl disable nfs-server prometheus docker docker.socket containerd
        rm /etc/hostname /etc/systemd/system/timers.target.wants/*
        ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
        cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
    """
    _inside(target, script)


def host(target):
    """The disk of the production guide's hosts, with the package where it expects it."""
    root = target / "root"
    _copy_root("guest", root)
    _run("install", "-Dm644", "-t", root / "root/kvorum/dist", *CACHE.glob("deb/*.deb"))
    _pack(root)


def bare(target, system="debian"):
    """Debian with only systemd. What the tests of the package may install is in apt's cache."""
    _copy_root(system, target)
    script = """
        echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/quick
        echo 'APT::Install-Recommends "false";' >/etc/apt/apt.conf.d/bare
        apt-get update
        apt-get install -y systemd
        apt-get install -y --download-only python3 python3-protobuf etcd-server etcd-client needrestart
        rm /etc/systemd/system/timers.target.wants/*
    """
    _inside(target, script)


def bare13(target):
    bare(target, "debian13")


def deb(target):
    _run("make", "deb", cwd=ROOT)
    _run("cp", *ROOT.glob("dist/kvorum_*.deb"), target)


def last_deb(target):
    """The package of the last release, which fits only Debian 12."""
    root = target / "root"
    _copy_root("debian", root)
    export_commit(LAST_RELEASE, root / "root/kvorum")
    script = """
        echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/quick
        apt-get update
        apt-get install -y --no-install-recommends build-essential debhelper python3-dev python3-venv
    """
    _inside(root, script)
    run_online(root, "cd ~/kvorum; make deb")
    _run("mv", *root.glob("root/kvorum/dist/*.deb"), target)
    shutil.rmtree(root)


def base(target):
    """The base of the Dockerfile's first stage. Like the official one, it is Debian with a Python."""
    _copy_root("debian", target)
    shutil.rmtree(target / "usr/local")
    _run(
        "micromamba", "create", "-qy", "--always-copy", "-c", "conda-forge", "-p", target / "usr/local",
        "--relocate-prefix", "/usr/local", f"python={_base_names()[0].split(':')[1].split('-')[0]}",
    )  # fmt: skip
    _inside(target, "apt-get clean; rm -r /var/lib/apt/lists/*")


def _base_names():
    return [rest.split()[0] for word, rest in instructions() if word == "FROM"]


def image(target):
    """The image of the unchanged Dockerfile, and the one that holds the namespaces of a pod."""
    storage = target / "storage"

    def buildah(*words):
        _run("unshare", "--mount", "buildah", f"--root={storage}", f"--runroot={storage}/run",
             "--storage-driver=vfs", *words, cwd=ROOT)  # fmt: skip

    def commit(source, setting, name):
        buildah("from", "--name=new", "scratch")
        buildah("add", "--quiet", "new", source, "/")
        buildah("config", setting, "new")
        buildah("commit", "--rm", "--format=docker", "new", name)

    program = b"#include <signal.h>\n#include <unistd.h>\nint main() { signal(SIGTERM, _exit); pause(); }"
    _run("cc", "-static", "-xc", "-o", target / "pause", "-", input=program)
    commit(target / "pause", '--entrypoint=["/pause"]', f"docker-archive:{target}/pause.tar:localhost/pause")
    path = "--env=PATH=/usr/local/bin:/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin"
    commit(CACHE / "base", path, f"docker.io/library/{_base_names()[0]}")
    commit(CACHE / "debian13", path, f"docker.io/library/{_base_names()[-1]}")
    buildah(
        "build", "--isolation=chroot", "--pull-never", "--format=docker", "--file=deploy/Dockerfile",
        f"--build-arg=COMMIT={IMAGE_COMMIT}", f"--tag=docker-archive:{target}/kvorum.tar:{IMAGE}", ".",
    )  # fmt: skip
    shutil.rmtree(storage)


def node(target):
    """The disk of the node. containerd imports the images here, because that takes minutes in a guest."""
    root = target / "root"
    _copy_root("guest", root)
    _run("cp", shutil.which("kubelet"), shutil.which("kube-proxy"), root / "usr/local/bin")
    _run("cp", *CACHE.glob("image/*.tar"), root / "srv")
    script = """
        printf 'version = 2\\ndisabled_plugins = ["io.containerd.grpc.v1.cri"]\\n' >/tmp/import.toml
        containerd --config /tmp/import.toml &
        for name in pause kvorum; do ctr --connect-timeout 60s -n k8s.io images import /srv/$name.tar; done
        kill $!; wait
    """
    _inside(root, script)
    _pack(root)


def coredns(target):
    _run("micromamba", "create", "-qy", "-c", "conda-forge", "-p", target / "env", "coredns")


_INPUTS = {
    debian: ((), ()),
    debian13: ((), ()),
    guest: ((debian,), ()),
    host: ((guest, deb), (FILES, __file__)),
    bare: ((debian,), ()),
    bare13: ((debian13, bare), ()),
    deb: ((), (*_SOURCE, "deploy/debian")),
    last_deb: ((debian,), ("tests/system/upgrades/old_releases.py",)),
    base: ((debian,), ("deploy/Dockerfile",)),
    image: ((base, debian13), (*_SOURCE, *_FOR_IMAGE)),
    node: ((guest, image), (FILES, __file__)),
    coredns: ((), ()),
}
"""For each step, the steps and the files of the project that it uses."""
_CODE = {step: inspect.getsource(step) for step in _INPUTS}
"""Read at once, because ``inspect`` returns the wrong lines if this file is edited during a build."""


def make(step):
    """Bring a step's directory up to date. Returns the digest of its inputs."""
    steps, names = _INPUTS[step]
    digest = hashlib.sha256("".join([_CODE[step], *map(make, steps)]).encode())
    for name in _tracked(*names) if names else ():
        digest.update(name.encode() + (ROOT / name).read_bytes())
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / f"{step.__name__}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # another run of the tests may be building the same step
        _build_if_outdated(step, digest.hexdigest())
    return digest.hexdigest()


def _build_if_outdated(step, digest):
    target = CACHE / step.__name__
    stamp = target.with_suffix(".inputs")
    if not (target.exists() and stamp.exists() and stamp.read_text() == digest):
        began = time.monotonic()
        stamp.unlink(missing_ok=True)
        _run("rm", "-rf", "--one-file-system", target)
        target.mkdir(parents=True)
        step(target)
        stamp.write_text(digest)
        sys.stderr.write(f"built {target} in {time.monotonic() - began:.0f} s\n")


def package():
    """Return the path of the package, and build it if it is outdated.

    If ``KVORUM_TEST_PACKAGES`` names a directory, the package is taken from there instead.
    """
    if not (directory := os.environ.get("KVORUM_TEST_PACKAGES")):
        make(deb)
        directory = CACHE / "deb"
    found = list(Path(directory).resolve().glob("kvorum_*.deb"))
    assert len(found) == 1, f"{directory} must have one package, but has {len(found)}"
    return found[0]
