"""The files of ``make artifacts``, tried outside the checkout and as upgrades: ``make test-artifacts``."""

import re
import shutil
import sys
import tarfile
import zipfile
from email import message_from_bytes

import pytest

from kvorum import __version__
from kvorum.runtime.system.build import COMMIT
from tests.release_runner.checkout import copy_as_published, export_commit
from tests.support.process import Program
from tests.system.deploy.files import ROOT
from tests.system.deploy.helm.chart import helm
from tests.system.deploy.helm.control_plane import ControlPlane
from tests.system.deploy.helm.node import Node, Writer
from tests.system.deploy.helm.test_cluster import settle
from tests.system.deploy.machines import Network
from tests.system.docs.test_wheels import run
from tests.system.platforms.hosts import build
from tests.system.platforms.hosts.container import Container
from tests.system.platforms.hosts.test_package import COLOUR, SETTINGS, start, unit
from tests.system.upgrades.old_releases import LAST_RELEASE, member_in, read, write

REPOSITORY = "https://git.example.com/ada/kvorum"
IMAGE = "images.example.com/ada/kvorum"
MAINTAINER = "Ada & Zoë <ada@example.com>"
SDIST, ARCHIVE = f"kvorum-{__version__}.tar.gz", "*-linux-*.tar.gz"
WHEEL, COMPILED, DEB, CHART = "*-any.whl", "*manylinux*.whl", "*.deb", "*.tgz"
KINDS = SDIST, ARCHIVE, WHEEL, COMPILED, DEB, CHART


@pytest.fixture(scope="module")
def artifact(tmp_path_factory):
    """Return a function that finds a file by its pattern. The clone that has built the files is gone."""
    folder = tmp_path_factory.mktemp("artifacts")
    copy_as_published(clone := folder / "a clone")
    (clone / "deploy/helm/private.key").write_text("untracked")
    (clone / ".peers").symlink_to(ROOT / ".peers")
    variables = f"KVORUM_REPOSITORY_URL={REPOSITORY}", f"KVORUM_IMAGE={IMAGE}"
    run(
        "env",
        "-u",
        "MAKEFLAGS",
        *variables,
        "make",
        "artifacts",
        "ARGS=",
        cwd=clone,
        KVORUM_MAINTAINER=MAINTAINER,
    )
    files = (clone / "dist/artifacts").rename(folder / "files")
    shutil.rmtree(clone)

    def find(pattern):
        (found,) = files.glob(pattern)
        return found

    return find


@pytest.fixture(scope="module")
def last_release(tmp_path_factory):
    return export_commit(LAST_RELEASE, tmp_path_factory.mktemp("last") / "kvorum")


def names_in(path):
    if path.suffix == ".whl":
        with zipfile.ZipFile(path) as wheel:
            return wheel.namelist()
    with tarfile.open(path) as archive:
        return archive.getnames()


def check_version(output, kind):
    assert {f"Kvorum Version: {__version__}", f"Git SHA: {COMMIT}", f"Build: {kind}"} <= set(
        output.splitlines()
    )


def test_each_file_has_a_checksum(artifact):
    checked = run("sha256sum", "--check", "SHA256SUMS", cwd=artifact("SHA256SUMS").parent, LC_ALL="C")
    assert sorted(checked.splitlines()) == sorted(f"{artifact(kind).name}: OK" for kind in KINDS)


@pytest.mark.parametrize("kind", [SDIST, ARCHIVE, WHEEL, COMPILED, CHART])
def test_each_archive_has_its_licenses_and_no_untracked_file(artifact, kind):
    names = {name.rpartition("/")[2] for name in names_in(artifact(kind))}
    assert {"LICENSE", "NOTICE"} <= names
    assert ("LICENSE.mypyc" in names) == (kind in (ARCHIVE, COMPILED))
    assert "private.key" not in names


def test_the_archive_and_the_package_have_the_same_tree(artifact, tmp_path):
    (tree := tmp_path / "tree").mkdir()
    run("tar", "-xf", artifact(ARCHIVE), "--strip-components=1", cwd=tree)
    run("dpkg-deb", "--extract", artifact(DEB), tmp_path / "package")
    assert run("diff", "-r", tree, tmp_path / "package/usr/lib/kvorum") == ""
    check_version(run(tree / "bin/kvorum", "--version"), "compiled")


def test_pypi_accepts_the_metadata_and_each_link_of_the_readme_has_a_target(artifact, tmp_path):
    python = "env", f"PYTHONPATH={ROOT / 'dist/twine'}", sys.executable, "-m"
    run(*python, "twine", "check", "--strict", *map(artifact, (SDIST, WHEEL, COMPILED)))
    with zipfile.ZipFile(artifact(COMPILED)) as wheel:
        metadata = wheel.read(f"kvorum-{__version__}.dist-info/METADATA")
    assert f"Source, {REPOSITORY}" in message_from_bytes(metadata).get_all("Project-URL")
    (tmp_path / "README.md").write_bytes(metadata.partition(b"\n\n")[2])
    page = run(*python, "readme_renderer", tmp_path / "README.md")
    assert page.count("<img") == (ROOT / "README.md").read_text().count("![")
    for attribute, url in re.findall(r'(href|src)="([^"#]+)', page):
        prefix = f"{REPOSITORY}/{'raw' if attribute == 'src' else 'blob'}/v{__version__}/"
        assert "://" in url
        assert not url.startswith(REPOSITORY) or (ROOT / url.removeprefix(prefix)).exists(), url


def test_the_sdist_has_every_file_and_passes_the_quick_tests(artifact, tmp_path):
    names = {name.partition("/")[2] for name in names_in(artifact(SDIST))}
    tracked = run("git", "ls-tree", "-r", "--name-only", "HEAD").splitlines()
    assert names == {*tracked, "PKG-INFO", "src/kvorum/commit.txt"}
    run("tar", "-xf", artifact(SDIST), "--strip-components=1", cwd=tmp_path)
    run("make", "test", cwd=tmp_path, CI="true")


@pytest.mark.parametrize("kind", [SDIST, WHEEL, COMPILED])
def test_pip_upgrades_the_last_release_and_the_member_keeps_its_data(artifact, last_release, kind, tmp_path):
    home = tmp_path / "environment"
    run(sys.executable, "-m", "venv", home)
    run(home / "bin/pip", "install", last_release)
    member = member_in(tmp_path / "member", "own")
    member.program = Program("kvorum", ("env", "-u", "PYTHONPATH", str(home / "bin/kvorum")))
    try:
        write(member.start(), b"before")
        member.stop()
        run(home / "bin/pip", "install", "--upgrade", artifact(kind), cwd=tmp_path)
        version = run(home / "bin/kvorum", "--version", cwd=tmp_path)
        check_version(version, "compiled" if kind == COMPILED else "interpreted")
        assert read(member.start()) == b"before"
        write(member, b"after")
        assert read(member) == b"after"
    finally:
        member.close()


def test_apt_upgrades_the_last_release_under_a_running_member_and_rolls_back(artifact, tmp_path):
    build.make(build.bare)
    build.make(build.last_deb)
    (old,) = build.CACHE.glob("last_deb/*.deb")
    with Container(build.CACHE / "bare", tmp_path / "root") as host:
        host.wait_booted()
        host.install(old)
        settings, before = start(host), unit(host, "MainPID", "ActiveState", "UnitFileState")
        assert "until you restart it" in host.install(artifact(DEB))
        assert unit(host, "MainPID", "ActiveState", "UnitFileState") == before
        assert host.run(f"{COLOUR}; systemctl restart kvorum; {COLOUR}") == "green\ngreen"
        assert host.run(f"cat {SETTINGS}") == settings
        check_version(host.run("kvorum --version"), "compiled")
        assert f"Maintainer: {MAINTAINER}\n" in host.run("dpkg --status kvorum")
        assert "The etcd Authors" in host.run("cat /usr/share/doc/kvorum/NOTICE")
        assert "LICENSE.mypyc" in host.run("ls $(grep '^ /' /usr/share/doc/kvorum/copyright)")

        shutil.copy(old, host.root / "srv")
        host.run("apt-get install -y --allow-downgrades /srv/*.deb")
        assert host.run(f"systemctl restart kvorum; {COLOUR}") == "green"


def test_helm_upgrades_the_last_release_while_a_client_writes(artifact, last_release, tmp_path):
    """The commands are those of the Helm guide. The pods run each release's source in place of its image."""
    helm("lint", "--strict", artifact(CHART))
    old_chart = last_release / "deploy/helm"
    old_version = re.search(r"appVersion: (.*)", helm("show", "chart", old_chart))[1]
    with Network(tmp_path) as network, ControlPlane(tmp_path / "control-plane") as api:
        api.start()
        with Node(network, api) as node:
            node.images[f"kvorum:{old_version}"] = {"PYTHONPATH": str(last_release / "src")}
            api.upgrade({"image": {"tag": old_version}}, chart=old_chart)
            members, writer = settle(node, 3), Writer(node)
            new = f'"kvorum-version":"{__version__}"'
            assert not any(new in pod.machine.log.read_text() for pod in node.members().values())
            flags = "--reset-then-reuse-values", f"--set-string=image.tag={__version__}"
            api.helm("upgrade", "kvorum", artifact(CHART), *flags)
            assert settle(node, 3) == members
            for pod in node.members().values():
                assert pod.container["image"] == f"{IMAGE}:{__version__}"
                assert new in pod.machine.log.read_text()
            api.helm("rollback", "kvorum", "1")
            assert settle(node, 3) == members
            assert {pod.container["image"] for pod in node.members().values()} == {f"kvorum:{old_version}"}
            writer.check()
