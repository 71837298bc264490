"""Plant bugs in a copy of the source, and count those that the tests find (docs/design/testing.md).

- The sample is uniform over all mutations in the function bodies of ``raft/``, ``storage/``, ``state/`` and
  ``api/gate.py``. The operators are those of mutmut, and one that makes the condition of an ``if`` false.
  Annotations, docstrings and strings of several words are left unchanged.
- The tests are those in ``tests/raft``, ``tests/storage`` and ``tests/state``, unless ``TESTS`` names others.
  One run with coverage records which of them reach each line. A test is left out if it is marked ``slow``,
  fails in that run, or needs more than 8 seconds of CPU time or 30 seconds in all. Hypothesis tries the same
  examples each time.
- Each mutant gets the cheapest tests that reach its line, up to a total of 30 seconds in the run with
  coverage. If no test reaches the line, the mutant survives.
- A kill needs a test that fails with the mutant, passes without it, and fails with it again, so that a busy
  machine does not raise the rate. A test also fails if it exceeds the two time limits or 4 GiB of heap.

The run with coverage takes twice as long as a sample. Its result for a test file is kept until that file or
the mutated packages change.
"""

import argparse
import difflib
import gc
import hashlib
import json
import os
import shutil
from collections import Counter, defaultdict
from importlib.util import cache_from_source
from itertools import accumulate, islice
from pathlib import Path

import coverage
import trials
from mutants import Mutant, draw

ROOT = Path(__file__).resolve().parents[2]
OUTPUT = ROOT / "dist/mutations"
SOURCES = ("raft/**/*.py", "storage/**/*.py", "state/**/*.py", "api/gate.py")
TESTS = ("tests/raft", "tests/storage", "tests/state")
BUDGET_SECONDS = 30
"""The total cost of the tests that one mutant gets."""


def enter_copy() -> None:
    """Make a new copy of the checkout the working directory."""
    copy = OUTPUT / "copy"
    shutil.rmtree(copy, ignore_errors=True)
    for folder in ("src", "tests", "bench", "docs", "scripts"):
        shutil.copytree(ROOT / folder, copy / folder)
    shutil.copy(ROOT / "pyproject.toml", copy)
    (copy / ".peers").symlink_to(ROOT / ".peers")
    os.chdir(copy)


def measure(files: list[str], sources: list[Path]) -> dict[str, dict]:
    """Return for each test file the costs of its passing tests, and which of them reach each line.

    The file's name stands for its fixtures, which may serve all its tests, and for the imports.
    """
    settings = Path("coverage.ini").resolve()
    settings.write_text(
        f"[run]\nbranch = true\nparallel = true\npatch = _exit\ndata_file = {Path.cwd()}/measured/data\n"
        f"include = {','.join(str(Path.cwd() / 'src/kvorum' / pattern) for pattern in SOURCES)}\n"
    )
    found = {file: {"costs": {}, "lines": defaultdict(list)} for file in files}
    for test, cost in trials.run(files, settings).items():
        if cost is None:
            print(f"left out, because it fails, cannot run or is too costly: {test}")
        else:
            found[test.partition("::")[0]]["costs"][test] = cost
    measurement = coverage.Coverage(config_file=settings)
    measurement.combine()
    for path in sources:
        for line, contexts in measurement.get_data().contexts_by_lineno(str(path.resolve())).items():
            for name in {one[:-7] if one.endswith(" (call)") else one.partition("::")[0] for one in contexts}:
                for file in [name.partition("::")[0]] if name else files:
                    found[file]["lines"][f"{path}:{line}"].append(name or file)
    return found


def measurements(tests: list[str], sources: list[Path]) -> list[dict]:
    """Return the measurement of each test file. It is kept until that file or one of the sources changes."""
    source = b"".join(path.read_bytes() for path in sources)
    files = [file for path in map(Path, tests) for file in sorted(path.rglob("test_*.py")) or [path]]
    kept = {
        str(file): OUTPUT / "reach" / hashlib.sha256(source + bytes(file) + file.read_bytes()).hexdigest()
        for file in files
    }
    (OUTPUT / "reach").mkdir(exist_ok=True)
    if new := [file for file, path in kept.items() if not path.exists()]:
        print(f"measuring which lines {len(new)} test files reach")
        for file, found in measure(new, sources).items():
            if found["costs"]:
                kept[file].write_text(json.dumps(found))
            else:
                print(f"left out, because none of its tests passed: {file}")
    return [json.loads(path.read_text()) for path in kept.values() if path.exists()]


def reaching(mutant: Mutant, measured: list[dict]) -> list[tuple[bool, float, str]]:
    """Return the tests that reach a mutant, cheapest first. Those that do so in a fixture come last."""
    tests = []
    for file in measured:
        names = {name for line in mutant.lines for name in file["lines"].get(f"{mutant.path}:{line}", ())}
        for test, cost in file["costs"].items():
            if test in names or test.partition("::")[0] in names:
                tests.append((test not in names, cost, test))
    return sorted(tests)


def first_failure(tests: list[str], path: Path, text: str) -> str | None:
    """Return the first test that does not pass while a module has another text."""
    original, bytecode = path.read_text(), Path(cache_from_source(str(path)))
    path.write_text(text)
    bytecode.unlink(missing_ok=True)  # Python misses a change of equal length within one second
    results = trials.run(tests)
    path.write_text(original)
    bytecode.unlink(missing_ok=True)
    return next((test for test in (*results, *tests) if results.get(test) is None), None)


def killer(mutant: Mutant, tests: list[str], order: dict[str, int]) -> str | None:
    """Return a test that fails with a mutant, then passes without it, and then fails with it again."""
    for part in (tests[:8], tests[8:64], tests[64:]):
        batch = sorted(part, key=order.__getitem__)
        while batch and (test := first_failure(batch, mutant.path, mutant.text)):
            if trials.run([test]).get(test) is not None and first_failure([test], mutant.path, mutant.text):
                return test
            print(f"    ignored a failure that the mutant does not explain: {test}")
            batch.remove(test)
    return None


def is_killed(number: int, mutant: Mutant, measured: list[dict]) -> bool:
    """Test a mutant, and print the result."""
    order = {test: at for at, test in enumerate(test for file in measured for test in file["costs"])}
    tests = reaching(mutant, measured)
    count = sum(total <= BUDGET_SECONDS for total in accumulate(cost for _, cost, _ in tests))
    test = killer(mutant, [test for _, _, test in tests[:count]], order)
    result = f"killed by {test}" if test else f"SURVIVED {count} of the {len(tests)} tests that reach it"
    print(f"{number:3} {mutant.path}:{mutant.lines[-1]} {mutant.operator}: {result}")
    if not test:
        changes = difflib.unified_diff(mutant.path.read_text().splitlines(), mutant.text.splitlines(), n=0)
        print(*(f"    {line}" for line in islice(changes, 3, None)), sep="\n")
    return bool(test)


def main() -> None:
    """Test a sample of mutants."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--only", type=int, nargs="+", default=range(1, 101), help="the numbers of mutants")
    parser.add_argument("tests", nargs="*", default=TESTS, help="the test folders or files that count")
    options = parser.parse_args()
    gc.disable()  # collections would walk the syntax trees again and again
    enter_copy()
    sources = sorted(path for pattern in SOURCES for path in Path("src/kvorum").glob(pattern))
    measured = measurements(options.tests, sources)
    if not measured:
        parser.error(f"no test passes; see {OUTPUT}/measuring.log")
    sample = list(islice(draw(sources, options.seed), max(options.only)))
    gc.freeze()
    tried = Counter(sample[n - 1].operator for n in options.only)
    killed = Counter(sample[n - 1].operator for n in options.only if is_killed(n, sample[n - 1], measured))
    for operator, count in tried.most_common():
        print(f"{operator}: {killed[operator]} of {count}")
    print(f"the tests killed {killed.total()} of {tried.total()} mutants")


if __name__ == "__main__":
    main()
