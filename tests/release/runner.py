"""Runs stages one after the other, and records each result, so that a later run can continue."""

import hashlib
import json
import os
import random
import signal
import subprocess
import sys
import time
from contextlib import suppress

PASSED = "passed"
_MAKE_VARIABLES = "MAKEFLAGS", "MFLAGS", "MAKELEVEL", "MAKEOVERRIDES", "ARGS", "ONLY", "TESTS"


def outside_make():
    """Return the environment without the variables by which an outer make would narrow a stage."""
    return {name: value for name, value in os.environ.items() if name not in _MAKE_VARIABLES}


def fingerprint(root):
    """Return a hash of the checkout's files, committed or not, because a result holds only for those."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    digest = hashlib.sha256()
    for name in sorted(subprocess.check_output(listing, cwd=root).split(b"\0")):
        if (path := root / os.fsdecode(name)).is_file():
            digest.update(name + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()[:12]


def run(stages, root, *, is_fresh=False):
    """Run the stages that have not passed with these files, print the table, and return the exit status."""
    folder = root / "dist" / "release" / fingerprint(root)
    folder.mkdir(parents=True, exist_ok=True)
    record = folder / "results.json"
    state = {"seed": random.SystemRandom().randrange(1000, 1 << 31), "results": {}}
    if record.exists() and not is_fresh:
        state = json.loads(record.read_text())
    results = state["results"]
    with suppress(KeyboardInterrupt):
        for stage in stages:
            if results.get(stage.target, [""])[0] != PASSED:
                results[stage.target] = "interrupted", 0, ""
                _save(record, state)
                results[stage.target] = _run_stage(stage, root, folder, state["seed"])
                _save(record, state)
    rows = [(stage.target, *results.get(stage.target, ("not started", 0, ""))) for stage in stages]
    _say(f"\n{'stage':<17}{'result':<15}minutes")
    for target, result, seconds, detail in rows:
        _say(f"{target:<17}{result:<15}{seconds / 60:7.1f}  {detail}".rstrip())
    _say(f"The simulator's first seed is SEED={state['seed']}.")
    return int(any(result != PASSED for _, result, _, _ in rows))


def _run_stage(stage, root, folder, seed):
    if missing := stage.missing():
        return "could not run", 0, f"needs {', '.join(missing)}"
    log, began = folder / f"{stage.target}.log", time.monotonic()
    _say(f"make {stage.target}, with its output in {log.relative_to(root)}")
    command = ["make", stage.target, *stage.variables, f"SEED={seed}"]
    with (
        log.open("wb") as output,
        subprocess.Popen(
            command,
            cwd=root,
            env=outside_make() | {"CI": "true"},  # a stage must not pass by leaving tests out
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            process_group=0,
        ) as make,
    ):
        try:
            make.wait()
        except KeyboardInterrupt:
            with suppress(ProcessLookupError):
                os.killpg(make.pid, signal.SIGINT)  # so that the tests stop their members
            make.wait()
            raise
    seconds = time.monotonic() - began
    if make.returncode:
        return "failed", seconds, str(log.relative_to(root))
    if fingerprint(root) != folder.name:
        return "failed", seconds, "the checkout has changed since the run began"
    return PASSED, seconds, ""


def _save(record, state):
    unfinished = record.with_suffix(".new")
    unfinished.write_text(json.dumps(state))
    unfinished.replace(record)


def _say(text):
    sys.stdout.write(text + "\n")
    sys.stdout.flush()
