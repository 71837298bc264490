"""Runs stages one after the other, and records each result, so that a later run can continue."""

import fcntl
import hashlib
import json
import os
import random
import signal
import subprocess
import sys
import time
from contextlib import contextmanager, suppress

PASSED = "passed"
_NARROWING = "MAKEFLAGS MFLAGS MAKELEVEL MAKEOVERRIDES ARGS ONLY TESTS PYTEST_ADDOPTS PYTHONPATH"


class ReleaseError(Exception):
    """The run cannot continue."""


def outside_make():
    """Return the environment without the variables by which an outer make or a shell would narrow a stage."""
    return {name: value for name, value in os.environ.items() if name not in _NARROWING.split()}


def fingerprint(root):
    """Return a hash of the checkout's files, committed or not, because a result holds only for those."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    digest = hashlib.sha256()
    for name in sorted(subprocess.check_output(listing, cwd=root).split(b"\0")):
        if (path := root / os.fsdecode(name)).is_file():
            digest.update(name + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()[:12]


def run(stages, root, *, is_fresh=False, seed=None):
    """Run the stages that have not passed with these files, print the table, and return the exit status."""
    folder = root / "dist" / "release" / fingerprint(root)
    folder.mkdir(parents=True, exist_ok=True)
    with _locked(folder.parent / "lock") as lock:
        record, state = folder / "results.json", {"results": {}}
        with suppress(FileNotFoundError, ValueError):  # a power cut can leave it empty
            state = json.loads(record.read_text())
        if is_fresh or seed is not None or "seed" not in state:
            state["seed"] = random.SystemRandom().randrange(1000, 1 << 31) if seed is None else seed
        results = state["results"]
        for stage in stages if is_fresh else ():
            results.pop(stage.target, None)
        try:
            for stage in stages:
                if results.get(stage.target, [""])[0] != PASSED:
                    results[stage.target] = "interrupted", 0, ""
                    _save(record, state)
                    results[stage.target] = _run_stage(stage, root, folder, state["seed"], lock)
                    _say(f"{stage.target}: {results[stage.target][0]}")
                    _save(record, state)
        except (KeyboardInterrupt, OSError, ReleaseError) as error:
            _say(f"stopped: {str(error) or 'interrupted'}")
    rows = [(stage.target, *results.get(stage.target, ("not started", 0, ""))) for stage in stages]
    _say(f"\n{'stage':<17}{'result':<15}minutes")
    for target, result, seconds, detail in rows:
        _say(f"{target:<17}{result:<15}{seconds / 60:7.1f}  {detail}".rstrip())
    _say(f"The first seed is SEED={state['seed']}.")
    return int(any(result != PASSED for _, result, _, _ in rows))


@contextmanager
def _locked(path):
    """Yield the descriptor of a lock. A stage inherits it, and so keeps it if this process is killed."""
    with path.open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise ReleaseError(f"another run, or a stage of a killed one, has locked {path}") from None
        yield file.fileno()
        fcntl.flock(file, fcntl.LOCK_UN)


def _run_stage(stage, root, folder, seed, lock):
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
            pass_fds=[lock],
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
    if fingerprint(root) != folder.name:
        raise ReleaseError("the checkout has changed since the run began: see `git status`")
    failures = len(list(folder.glob(f"{stage.target}.failed-*.log")))
    if make.returncode:
        kept = log.rename(folder / f"{stage.target}.failed-{failures + 1}.log")
        return "failed", seconds, str(kept.relative_to(root))
    return PASSED, seconds, f"earlier failures: {failures}, in {folder.relative_to(root)}" if failures else ""


def _save(record, state):
    unfinished = record.with_suffix(".new")
    unfinished.write_text(json.dumps(state))
    unfinished.replace(record)


def _say(text):
    sys.stdout.write(text + "\n")
    sys.stdout.flush()
