"""A version names one source, and a package knows its own commit."""

import fnmatch
import re
import runpy
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from kvorum import __version__
from kvorum.runtime.system.build import commit_of
from tests.support.process import clean_environment

ROOT = Path(__file__).parents[2]
FILES = (
    "LICENSE", "README.md", "pyproject.toml", "deploy/helm/Chart.yaml", "scripts/package/build_hook.py",
    "scripts/version.py", "src/kvorum/__init__.py", "src/kvorum/runtime/system/build.py",
    "tests/guards/released_digests.txt", "NOTICE", "scripts/package/metadata_hook.py",
)  # fmt: skip


@pytest.fixture
def source(tmp_path):
    """Return a small part of the source, without a repository."""
    for name in FILES:
        (tmp_path / "source" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / "source" / name)
    return tmp_path / "source"


def run(folder, *words):
    return subprocess.check_output(words, cwd=folder, env=clean_environment(), text=True).strip()


def error_of(root, command):
    words = [sys.executable, root / "scripts/version.py", command]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert bool(done.returncode) == bool(done.stderr)
    return done.stderr


def set_version(root, version):
    (root / "src/kvorum/__init__.py").write_text(f'__version__ = "{version}"\n')


def commit_in(folder):
    settings = "-c", "user.name=Ada", "-c", "user.email=ada@example.com", "-c", "commit.gpgsign=false"
    run(folder, "git", "init", "-q")
    run(folder, "git", "add", ".")
    run(folder, "git", *settings, "commit", "-q", "--allow-empty", "-m", "A change")
    return run(folder, "git", "rev-parse", "HEAD")[:8]


@pytest.mark.tidy  # so that a contributor's first edit after a release does not fail `make test`
def test_the_version_fits_this_source():
    assert error_of(ROOT, "check") == ""


@pytest.mark.long
def test_a_change_after_a_release_needs_a_higher_version(source):
    set_version(source, "90.9.0")
    assert "has no digest" in error_of(source, "check")
    assert error_of(source, "record") == ""
    for name in ("README.md", "src/kvorum/commit.txt", "src/kvorum/main.pyc"):
        (source / name).write_text("not source")
    assert error_of(source, "check") == ""
    (source / "src/kvorum/new.js").touch()
    for command in ("record", "check"):
        assert "has changed since the release 90.9.0" in error_of(source, command)
    set_version(source, "90.9.0.dev1")
    assert "sorts before" in error_of(source, "check")
    set_version(source, "90.10.0.dev0")
    assert "Chart.yaml" in error_of(source, "check")
    assert error_of(source, "record") == ""
    assert (
        "version: 90.10.0-dev.0\nappVersion: 90.10.0.dev0" in (source / "deploy/helm/Chart.yaml").read_text()
    )
    assert run(source, sys.executable, "scripts/version.py", "debian") == "90.10.0~dev0"


@pytest.mark.long
def test_a_file_counts_as_source_only_when_git_tracks_it(source):
    set_version(source, "90.9.0")
    commit_in(source)
    assert error_of(source, "record") == ""
    (source / "deploy/helm/my-values.yaml").touch()
    assert error_of(source, "check") == ""
    commit_in(source)
    assert "has changed since the release" in error_of(source, "check")


@pytest.mark.long
@pytest.mark.parametrize("name", ["src/kvorum/new.py", "deploy/helm/values.schema.json"])
def test_a_release_is_not_recorded_without_a_new_file(source, name):
    set_version(source, "90.9.0")
    commit_in(source)
    (source / name).touch()
    assert name in error_of(source, "record")
    commit_in(source)
    assert error_of(source, "record") == ""


@pytest.mark.long
def test_a_digest_is_added_to_a_file_without_a_final_newline(source):
    set_version(source, "90.9.0")
    (source / "tests/guards/released_digests.txt").write_text("0.1.0 0123")
    assert error_of(source, "record") == ""
    assert (source / "tests/guards/released_digests.txt").read_text().startswith("0.1.0 0123\n90.9.0 ")


@pytest.mark.long
def test_a_file_that_git_cannot_classify_is_named_as_a_possible_cause(source):
    set_version(source, "90.9.0")
    assert error_of(source, "record") == ""
    (source / "deploy/helm/my-values.yaml").touch()
    assert "a file of your own" in error_of(source, "check")
    (source / ".git").write_text("gitdir: moved")
    assert "a file of your own" in error_of(source, "check")


def test_each_script_and_lock_file_that_a_build_uses_counts_as_source():
    names = runpy.run_path(str(ROOT / "scripts/version.py"))["source_names"]()
    builds = "deploy/Dockerfile", *fnmatch.filter(names, "scripts/*")
    texts = [(ROOT / name).read_text() for name in builds]
    texts.append((ROOT / "Makefile").read_text().partition("##@ Develop")[0])
    used = set(re.findall(r"(?:scripts|requirements)/[\w/]+\.(?:sh|py|lock|txt)", "\n".join(texts)))
    assert {"Makefile", *used} <= {*names, "scripts/version.py"}


@pytest.mark.long
def test_each_kind_of_checkout_knows_its_commit(source, tmp_path):
    first = commit_in(source)
    run(source, "git", "worktree", "add", "-q", "../branch")
    run(source, "git", "worktree", "add", "-q", "--detach", "../detached")
    run(source, "git", "pack-refs", "--all")
    expected = {"source": commit_in(source), "branch": first, "detached": first}
    assert {name: commit_of(tmp_path / name / "src/kvorum") for name in expected} == expected


@pytest.mark.long
def test_the_commit_of_another_project_is_ignored(source, tmp_path):
    shutil.copytree(source / "src", tmp_path / "src")
    (tmp_path / "pyproject.toml").write_text('[project]\nname = "shop"\ndependencies = ["kvorum"]\n')
    commit_in(tmp_path)
    assert commit_of(source / "src/kvorum") == commit_of(tmp_path / "src/kvorum") == ""


@pytest.mark.long
@pytest.mark.parametrize("through_sdist", [False, True])
def test_a_wheel_has_the_version_and_the_commit(source, tmp_path, through_sdist):
    commit, name = commit_in(source), f"kvorum-{__version__}"
    build = sys.executable, "-m", "hatchling", "build", "-d", tmp_path, "-t"
    if through_sdist:
        run(source, *build, "sdist")
        run(tmp_path, "tar", "-xf", f"{name}.tar.gz")
    run(tmp_path / name if through_sdist else source, *build, "wheel")
    with zipfile.ZipFile(tmp_path / f"{name}-py3-none-any.whl") as wheel:
        wheel.extractall(tmp_path / "site")
    assert commit_of(tmp_path / "site/kvorum") == commit


@pytest.mark.long
def test_a_build_without_a_repository_has_no_dead_link_and_no_stray_file(source, tmp_path):
    (source / "ca.key").touch()
    run(source, sys.executable, "-m", "hatchling", "build", "-d", tmp_path, "-t", "sdist")
    run(tmp_path, "tar", "-xf", f"kvorum-{__version__}.tar.gz", "--strip-components=1")
    description = (tmp_path / "PKG-INFO").read_text()
    assert "**etcd in Python.**" in description
    assert not re.search(r"\]\((?!https://)", description)
    assert not (tmp_path / "ca.key").exists()
