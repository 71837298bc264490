"""The search takes turns with new seeds until its time is up, and prints how to repeat each finding."""

import re
import signal
import subprocess
import sys

import pytest

from tests.release_runner.search import search
from tests.release_runner.stages import Turn
from tests.support.peers import program

pytestmark = pytest.mark.long  # the search needs Git, which the quick tests must not

INTERRUPT_AT_SEED_12 = Turn("last", "[ {seed} != 12 ] || {{ kill -INT $PPID; exec sleep 600; }}")


@pytest.fixture
def root(tmp_path):
    subprocess.run([program("git"), "init", "-q", tmp_path], check=True)
    return tmp_path


@pytest.fixture
def interruptible():
    """Let SIGINT raise KeyboardInterrupt, even if the tests were started in the background."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


def test_the_suites_take_turns_and_no_seed_is_used_twice(root, interruptible):
    turns = [Turn("many", "echo {seed}-{last} >>runs", seeds=5), Turn("once", "echo once >>runs")]
    search([*turns, INTERRUPT_AT_SEED_12], root, minutes=10, seed=10)
    assert (root / "runs").read_text().split() == ["10-14", "once", "15-19", "20-24"]


def test_an_interrupt_during_the_start_of_a_turn_ends_that_turn(root, interruptible):
    started = []

    def interrupt_the_start(frame, event, _):
        is_start = event == "return" and frame.f_code is subprocess.Popen.__init__.__code__
        if is_start and frame.f_locals["self"].args[0] == "bash":
            started.append(frame.f_locals["self"])
            signal.raise_signal(signal.SIGINT)

    sys.setprofile(interrupt_the_start)
    try:
        assert search([Turn("endless", "exec sleep 30")], root, minutes=10, seed=1) == 1
    finally:
        sys.setprofile(None)
    assert [process.returncode for process in started] == [-signal.SIGINT]


def test_the_search_ends_when_its_time_is_up(root):
    assert search([Turn("good", "true {seed}")], root, minutes=0.005, seed=1) == 0
    assert not list(root.glob("dist/release/search/*.log"))


def test_a_finding_is_printed_and_kept_and_the_search_goes_on(root, capsys, interruptible):
    turns = [Turn("rare", "test {seed} != 10"), INTERRUPT_AT_SEED_12]
    search(turns, root, minutes=10, seed=10)
    output = capsys.readouterr().out
    assert re.search(r"rare +failed .* turns: 3\n", output)
    assert output.endswith("recorded_seeds.txt.\ntest 10 != 10\n")
    assert (root / "dist/release/search/findings.txt").read_text().startswith("test 10 != 10  # found on")


def test_a_finding_names_the_one_seed_that_its_suite_reports(root, capsys):
    turn = Turn("batch", "echo '  replay: python -m tests.sim --seed 7'; false")
    assert search([turn], root, minutes=10, seed=1) == 1
    assert capsys.readouterr().out.endswith("\n.venv/bin/python -m tests.sim --seed 7\n")


def test_a_suite_that_cannot_run_fails_the_search_but_stops_no_other(root, capsys):
    turns = [Turn("odd", "true", ("no-such-program",)), Turn("good", "true")]
    assert search(turns, root, minutes=10, seed=1) == 1
    assert re.search(r"odd +could not run .*\ngood +passed", capsys.readouterr().out)
