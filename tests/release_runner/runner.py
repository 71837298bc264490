"""Runs stages one after the other, and records each result, so that a later run can continue."""

import fcntl
import hashlib
import json
import os
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager, suppress
from fnmatch import fnmatchcase

from tests.release_runner import needs

PASSED = "passed"
FIXED_SEED = 1
_NARROWING = (
    "MAKEFLAGS MFLAGS MAKELEVEL MAKEOVERRIDES ARGS ONLY TESTS PROGRAMS SEED PYTEST_ADDOPTS PYTHONPATH"
)


class ReleaseError(Exception):
    """The run cannot continue."""


def outside_make():
    """Return the environment without the variables by which an outer make or a shell would narrow a stage."""
    return {name: value for name, value in os.environ.items() if name not in _NARROWING.split()}


def fingerprint(root, unread=()):
    """Return a hash of the checkout's files, committed or not, except those that match ``unread``."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    digest = hashlib.sha256()
    for name in sorted(os.fsdecode(subprocess.check_output(listing, cwd=root)).split("\0")):
        if (path := root / name).is_file() and not any(fnmatchcase(name, pattern) for pattern in unread):
            digest.update(os.fsencode(f"{name}\0{os.access(path, os.X_OK)}"))
            digest.update(hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()[:12]


def commit_of(root):
    """Return the checkout's commit, with a plus sign if a file differs from it."""
    head = subprocess.run(["git", "rev-parse", "-q", "--verify", "HEAD"], cwd=root, capture_output=True)
    changes = subprocess.check_output(["git", "status", "--porcelain"], cwd=root)
    return head.stdout.decode()[:8] + "+" * bool(changes)


def run(stages, root, *, kind="check", is_fresh=False, seed=FIXED_SEED):
    """Run the stages that have no valid pass, print the table, and return the exit status."""
    with results_folder(root, kind) as (folder, lock):
        record, results = folder / "results.json", {}
        with suppress(FileNotFoundError, ValueError):  # a power cut can leave it empty
            results = json.loads(record.read_text())
        for stage in stages if is_fresh else ():
            results.pop(stage.target, None)

        def result_of(stage):
            found = results.get(stage.target, {"result": "not started"})
            is_valid = found.get("inputs", inputs := _inputs(stage, root, seed)) == inputs
            return found if is_valid else found | {"result": "outdated", "detail": "other files or seed"}

        due = [stage for stage in stages if result_of(stage)["result"] != PASSED]
        announce_missing({stage.target: stage.needs for stage in due})
        try:
            for stage in due:
                inputs = _inputs(stage, root, seed)
                result = {"result": "interrupted", "inputs": inputs, "commit": commit_of(root)}
                results[stage.target] = result
                save(record, results)
                result |= _run_stage(stage, root, folder, inputs, lock)
                if _inputs(stage, root, seed) != inputs:  # it may have read either version, or both
                    result["inputs"] = None
                say(f"{stage.target}: {result_of(stage)['result']}")
                save(record, results)
        except (KeyboardInterrupt, OSError) as error:
            say(f"stopped: {str(error) or 'interrupted'}")
        rows = {stage.target: result_of(stage) for stage in stages}
        print_table(rows, folder / "table.txt")
    say(f"The first seed is SEED={seed}.")
    return int(any(row["result"] != PASSED for row in rows.values()))


def _inputs(stage, root, seed):
    return {"files": fingerprint(root, stage.unread), "seed": seed}


def _run_stage(stage, root, folder, inputs, lock):
    if missing := needs.missing(stage.needs):
        return {"result": "could not run", "detail": f"needs {', '.join(missing)}"}
    if stage.builds_commit and commit_of(root).endswith("+"):
        return {"result": "could not run", "detail": "it builds the last commit, so commit all changes first"}
    log, began = folder / f"{stage.target}.log", time.monotonic()
    say(f"make {stage.target}, with its output in {log.relative_to(root)}")
    status = run_logged(["make", stage.target, *stage.variables, f"SEED={inputs['seed']}"], root, log, lock)
    seconds, prefix = time.monotonic() - began, f"{stage.target}.{inputs['files']}.failed"
    failures = len(list(folder.glob(f"{prefix}-*.log")))
    if status:
        kept = log.rename(folder / f"{prefix}-{failures + 1}.log")
        return {"result": "failed", "seconds": seconds, "detail": str(kept.relative_to(root))}
    detail = f"earlier failures: {failures}, in {folder.relative_to(root)}" if failures else ""
    return {"result": PASSED, "seconds": seconds, "detail": detail}


def announce_missing(needs_by_name):
    """Print what this machine lacks, and how to get it, before any time is spent on the stages."""
    lacking = {name: missing for name, its in needs_by_name.items() if (missing := needs.missing(its))}
    if lacking:
        say(f"This machine lacks something that these stages need: {', '.join(lacking)}")
        for line in needs.remedies(need for missing in lacking.values() for need in missing):
            say(f"  {line}")


@contextmanager
def results_folder(root, kind):
    """Yield the folder of a kind's results, and the descriptor of a lock.

    All kinds share the lock, because they share builds. A stage inherits it, and so keeps it if this process
    is killed.
    """
    folder = root / "dist" / "release" / kind
    folder.mkdir(parents=True, exist_ok=True)
    with (path := folder.parent / "lock").open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise ReleaseError(f"another run, or a stage of a killed one, has locked {path}") from None
        yield folder, file.fileno()
        fcntl.flock(file, fcntl.LOCK_UN)


def run_logged(command, root, log, lock, seconds=None):
    """Run a command with its output in a file. Returns its status, or raises TimeoutExpired after a hang."""
    with log.open("wb") as output, ExitStack() as cleanup:
        with _interrupts_deferred():  # Popen leaves its child running if it is interrupted itself
            process = subprocess.Popen(
                command,
                cwd=root,
                env=outside_make() | {"CI": "true"},  # a stage must not pass by leaving tests out
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                process_group=0,
                pass_fds=[lock],
            )
            cleanup.callback(_end, process)
        status = process.wait(seconds)
        cleanup.pop_all()
        return status


@contextmanager
def _interrupts_deferred():
    """Raise KeyboardInterrupt only after the block. A signal mask would not do, as children inherit it."""
    received = []
    numbers = [each for each in signal.Signals if signal.getsignal(each) is signal.default_int_handler]
    for number in numbers:
        signal.signal(number, lambda number, _: received.append(number))
    try:
        yield
    finally:
        for number in numbers:
            signal.signal(number, signal.default_int_handler)
    if received:
        raise KeyboardInterrupt


def _end(process):
    """Interrupt a process group, so that the tests stop their members, and kill it after a minute."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGINT)
        try:
            process.wait(60)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def print_table(rows, copy):
    """Print the result, the duration and the commit of each stage, and write the same text to ``copy``."""
    lines = [f"{'stage':<19}{'result':<15}minutes  commit"]
    for name, row in rows.items():
        minutes, commit, detail = row.get("seconds", 0) / 60, row.get("commit", ""), row.get("detail", "")
        lines.append(f"{name:<19}{row['result']:<15}{minutes:7.1f}  {commit:<11}{detail}".rstrip())
    lines.append(f"{'in all':<34}{sum(row.get('seconds', 0) for row in rows.values()) / 60:7.1f}")
    say("\n".join(["", *lines]))
    copy.write_text("\n".join([*lines, ""]))


def save(record, state):
    """Replace a file of results, so that an interruption leaves either the old ones or the new ones."""
    unfinished = record.with_suffix(".new")
    unfinished.write_text(json.dumps(state, indent=1))
    unfinished.replace(record)


def say(text):
    """Print a line at once, even into a pipe."""
    sys.stdout.write(text + "\n")
    sys.stdout.flush()
