"""The release command reports each stage, and repeats only what has not passed with the same files."""

import re
import signal
import subprocess
import sys

import pytest

from tests.release_runner.runner import ReleaseError, run
from tests.release_runner.stages import Stage
from tests.support.peers import program
from tests.support.waiting import wait_until
from tests.tidy.source import ROOT

pytestmark = pytest.mark.long  # a release needs Git, which the quick tests must not

MAKEFILE = """
good:
\techo $(SEED) >>dist/runs
bad:
\ttest -e dist/fixed
endless:
\ttest -e dist/fixed || while touch dist/began; do sleep 1; done
whole:
\ttest -z "$$PYTEST_ADDOPTS$(TESTS)"
editing:
\ttouch new.py
"""


@pytest.fixture
def root(tmp_path):
    subprocess.run([program("git"), "init", "-q", tmp_path], check=True)
    (tmp_path / "Makefile").write_text(MAKEFILE)
    (tmp_path / ".gitignore").write_text("dist")
    return tmp_path


def seeds(root):
    return (root / "dist/runs").read_text().split()


def test_the_table_has_each_result_and_a_failure_ends_no_other_stage(root, capsys):
    assert run([Stage("bad"), Stage("odd", needs=("no-such-program",)), Stage("good")], root) == 1
    table = (
        r"bad +failed .* dist/.*/bad.*failed-1.log\nodd +could not run .* needs no-such-program\ngood +passed"
    )
    assert re.search(table, capsys.readouterr().out)


def test_a_stage_that_cannot_run_qualifies_no_release(root):
    assert run([Stage("good", needs=("no-such-program",))], root) == 1


def test_a_stage_that_builds_the_commit_does_not_vouch_for_uncommitted_changes(root, capsys):
    stages = [Stage("whole", builds_commit=True)]
    assert run(stages, root) == 1
    assert "commit all changes first" in capsys.readouterr().out
    git = program("git"), "-c", "user.name=Ada", "-c", "user.email=ada@example.com"
    subprocess.run([*git, "add", "."], cwd=root, check=True)
    subprocess.run([*git, "commit", "-qm", "all"], cwd=root, check=True)
    assert run(stages, root) == 0


def test_a_second_run_repeats_only_what_has_not_passed(root, capsys):
    stages = Stage("good"), Stage("bad")
    assert run(stages, root) == 1
    (root / "dist/fixed").touch()
    assert run(stages, root) == 0
    assert re.search(r"bad +passed .* earlier failures: 1", capsys.readouterr().out)
    assert run(stages[1:], root, is_fresh=True) == run(stages, root) == 0
    assert len(seeds(root)) == 1


def test_other_files_or_a_fresh_run_need_new_results_with_the_same_seed(root):
    run([Stage("good")], root)
    run([Stage("good")], root, is_fresh=True)
    (root / "new.py").touch()
    run([Stage("good")], root)
    run([Stage("good")], root, seed=7)
    assert seeds(root) == ["1", "1", "1", "7"]


def test_a_change_to_prose_repeats_only_the_stages_that_read_it(root, capsys):
    def commit(name):
        (root / name).write_text("new")
        git = "git", "-c", "user.name=Ada", "-c", "user.email=ada@example.com", "-c", "commit.gpgsign=false"
        subprocess.run([*git, "add", "."], cwd=root, check=True)
        subprocess.run([*git, "commit", "-qm", name], cwd=root, check=True)
        return subprocess.check_output([*git, "rev-parse", "HEAD"], cwd=root, text=True)[:8]

    stages = Stage("good", unread=("*.md",)), Stage("whole")
    first = commit("code.py")
    run(stages, root)
    second = commit("README.md")
    assert run(stages, root) == 0
    table = (root / "dist/release/check/table.txt").read_text()
    assert re.search(rf"good +passed +[\d.]+  {first}\nwhole +passed +[\d.]+  {second}\n", table)
    assert table in capsys.readouterr().out
    commit("more.py")
    run(stages, root)
    assert len(seeds(root)) == 2


def test_missing_programs_are_named_with_their_packages_before_the_first_stage(root, capsys, monkeypatch):
    (folder := root / "dist/bin").mkdir(parents=True)
    for name in ("git", "make"):
        (folder / name).symlink_to(program(name))
    monkeypatch.setenv("PATH", str(folder))
    run([Stage("whole"), Stage("good", needs=("mvn", "qemu-img", "etcd"))], root)
    before = capsys.readouterr().out.partition("make whole")[0]
    assert "mvn, qemu-img: apt-get install maven qemu-utils\n  etcd: make peers" in before


def test_the_environment_narrows_no_stage(root, monkeypatch):
    monkeypatch.setenv("PYTEST_ADDOPTS", "--collect-only")
    monkeypatch.setenv("TESTS", "tests/raft")
    assert run([Stage("whole")], root) == 0


def test_a_stage_does_not_pass_if_the_files_change_meanwhile(root):
    assert run([Stage("editing")], root) == 1


def test_a_pass_is_outdated_when_a_later_stage_changes_its_files(root, capsys):
    assert run([Stage("good"), Stage("editing", unread=("new.py",))], root) == 1
    assert re.search(r"good +outdated.*\nediting +passed", capsys.readouterr().out)


def test_an_interrupted_run_prints_its_table_and_continues(root):
    script = (
        "import pathlib, signal, sys; from tests.release_runner import runner, stages\n"
        "signal.signal(signal.SIGINT, signal.default_int_handler)\n"
        "sys.exit(runner.run([*map(stages.Stage, ('good', 'endless', 'bad'))], pathlib.Path(sys.argv[1])))"
    )
    command = [sys.executable, "-c", script, root]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as first:
        wait_until((root / "dist/began").exists, what="the second stage")
        with pytest.raises(ReleaseError, match="another run"):
            run([Stage("good")], root)
        first.send_signal(signal.SIGINT)
        assert re.search(r"good +passed.*\nendless +interrupted.*\nbad +not started", first.stdout.read())
    assert first.returncode == 1
    (root / "dist/fixed").touch()
    assert run([Stage("good"), Stage("endless"), Stage("bad")], root) == 0
    assert len(seeds(root)) == 1
