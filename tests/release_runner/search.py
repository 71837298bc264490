"""Takes turns among the suites that draw from a seed, and prints the command that repeats each finding."""

import re
import subprocess
import time
from itertools import count

from tests.release_runner import needs
from tests.release_runner.runner import (
    PASSED,
    announce_missing,
    commit_of,
    print_table,
    results_folder,
    run_logged,
    say,
)

RECORDED = "tests/release_runner/recorded_seeds.txt"
HANG_SECONDS = 1800
"""A turn takes a few minutes. One that takes this long is a finding, too."""
_REPEAT = re.compile(r"^ *(?:replay|again): python (.*)", re.M)


def search(turns, root, *, minutes, seed):
    """Begin turns until the time is up, print the table and the findings, and return the exit status."""
    announce_missing({turn.name: turn.needs for turn in turns})
    rows, findings, commit = {}, [], commit_of(root)
    for turn in turns:
        missing = needs.missing(turn.needs)
        lacking = {"result": "could not run", "detail": f"needs {', '.join(missing)}"}
        rows[turn.name] = lacking if missing else {"result": "not started", "seconds": 0, "turns": 0}
    possible = [turn for turn in turns if "turns" in rows[turn.name]]
    is_interrupted = False
    with results_folder(root, "search") as (folder, lock):
        try:
            for turn, first in _schedule(possible, seed, time.monotonic() + minutes * 60):
                row, began = rows[turn.name], time.monotonic()
                found = _take(turn, first, root, folder, lock)
                row["seconds"] += time.monotonic() - began
                row["turns"] += 1
                row["result"] = "failed" if found or row["result"] == "failed" else PASSED
                row |= {"commit": commit, "detail": f"turns: {row['turns']}"}
                findings += found
                with (folder / "findings.txt").open("a") as file:
                    file.writelines(f"{command}  # found on {commit}\n" for command in found)
        except KeyboardInterrupt:
            is_interrupted = True
            say("stopped: interrupted")
        print_table(rows, folder / f"table-{seed}.txt")
    say(f"The first seed is SEED={seed}.")
    if findings:
        say(f"\nThese commands repeat the findings. When you have fixed one, add its line to {RECORDED}.")
        say("\n".join(findings))
    return int(bool(findings) or is_interrupted or len(possible) < len(turns))


def _schedule(turns, seed, deadline):
    """Yield each turn with its first seed, round after round, until the deadline."""
    for round_ in count():
        if not (due := [turn for turn in turns if not round_ or "{seed}" in turn.command]):
            return
        for turn in due:
            if time.monotonic() >= deadline:
                return
            yield turn, seed + round_ * turn.seeds


def _take(turn, seed, root, folder, lock):
    """Run one turn. Returns the commands that repeat its findings, and keeps the log only if it has any."""
    command = turn.command.format(seed=seed, last=seed + turn.seeds - 1)
    log = folder / f"{turn.name}.{seed}.log"
    say(command)
    try:
        if not run_logged(["bash", "-c", command], root, log, lock, HANG_SECONDS):
            log.unlink()
            return []
    except subprocess.TimeoutExpired:
        say(f"  it has not ended after {HANG_SECONDS // 60} minutes")
    # The simulator and the comparison name the one seed of the turn that has failed.
    narrower = [f".venv/bin/python {rest}" for rest in _REPEAT.findall(log.read_text(errors="replace"))]
    found = narrower or [command]
    say("\n  ".join([f"  FAILED, see {log.relative_to(root)}. To repeat:", *found]))
    return found
