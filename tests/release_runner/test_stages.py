"""Each test belongs to the gate or to one of the three kinds, by the commands that make would run."""

import json
import re
import shlex
import subprocess
import sys
from collections import Counter

import pytest
import yaml

from tests.release_runner import needs
from tests.release_runner.__main__ import stages_named
from tests.release_runner.runner import outside_make
from tests.release_runner.stages import LONG_RUNS, PLATFORMS, RELEASE, TURNS
from tests.system.platforms.hosts.__main__ import PARTS
from tests.tidy.source import ROOT, make_targets, name_of

STAGES = *RELEASE, *PLATFORMS, *LONG_RUNS


def make(*arguments):
    return subprocess.check_output(["make", *arguments], cwd=ROOT, env=outside_make(), text=True)


def selections(arguments):
    """Yield the marker expression and the paths of each pytest command of a target."""
    for command in re.findall(r"-m pytest (.*)", make("--dry-run", *arguments).replace("\\\n", "")):
        words = ["-m", "not slow", *shlex.split(command)]
        assert not any(word.startswith(("-k", "--ignore", "--deselect")) for word in words), command
        expression = [words[at + 1] for at, word in enumerate(words) if word == "-m"][-1]
        yield compile(expression, "-m", "eval"), tuple(word for word in words if word.startswith("tests"))


def runs(test, markers, selected):
    """Return how many of the selections include a test."""
    return sum(test.startswith(paths or "") and eval(code, {}, Counter(markers)) for code, paths in selected)


@pytest.mark.long
def test_each_test_runs_once_in_the_gate_or_else_in_a_stage(tmp_path):
    listing = tmp_path / "tests.json"
    subprocess.run(
        [
            sys.executable,
            "-m",
            "pytest",
            "-qq",
            "--collect-only",
            "-m",
            "",
            "-p",
            "tests.release_runner.listing",
        ],
        cwd=ROOT,
        env=outside_make() | {"KVORUM_TEST_LISTING": str(listing), "PYTEST_ADDOPTS": ""},
        check=True,
    )
    tests = json.loads(listing.read_text())
    lines = re.findall(r"^stage make (.*)", (ROOT / ".ci/run").read_text(), re.M)
    gate = [found for line in lines for found in selections(shlex.split(line))]
    release = [found for stage in STAGES for found in selections([stage.target, *stage.variables])]
    for test, markers in tests.items():
        assert runs(test, markers, gate) == ("slow" not in markers), test
        assert runs(test, markers, gate + release), test

    # pytest collects some folders only with their tools, and for a command that names them.
    files = set(map(name_of, (ROOT / "tests").rglob("test_*.py"))) - {test.split("::")[0] for test in tests}
    named = [(code, paths) for code, paths in release if paths]
    for file in files - {f"tests/system/platforms/hosts/test_{part}.py" for part in PARTS}:
        assert runs(file, [], named), file
        assert "mark.slow" not in (ROOT / file).read_text() or runs(file, ["slow"], named), file


def test_a_stage_is_named_by_its_target_or_its_group():
    assert [stage.target for stage in stages_named(["test-windows"], "check")] == ["test-windows"]
    assert [stage.target for stage in stages_named(["sim"], "check")] == ["sim-seeds", "sim-model"]


def seeded_suites():
    """Return the modules of the suites that take a seed, without the parts that a suite has inside."""
    folders = [
        path.parent for path in ROOT.glob("tests/system/**/__main__.py") if "--seed" in path.read_text()
    ]
    return [name_of(folder).replace("/", ".") for folder in folders if folder.parent not in folders]


@pytest.mark.long
def test_the_release_check_gives_its_seed_to_each_suite_that_draws_from_one():
    for stage in RELEASE:
        text = make("--dry-run", stage.target, *stage.variables, "SEED=4711")
        for line in text.splitlines():
            if any(f"-m {name} " in line for name in ("sanitized", *seeded_suites())):
                assert "4711" in line


@pytest.mark.long
def test_the_search_and_the_release_check_run_every_suite_that_draws_from_a_seed():
    suites = seeded_suites()
    assert len(suites) >= 5
    targets = [turn.command.split()[1] for turn in TURNS if turn.command.startswith("make ")]
    for text in (make("--dry-run", *targets), make("--dry-run", *(stage.target for stage in RELEASE))):
        assert [name for name in suites if f"-m {name} " not in text] == []


def test_each_need_has_a_remedy():
    remedies = needs.remedies(need for stage in (*STAGES, *TURNS) for need in stage.needs)
    assert [line for line in remedies if "no remedy" in line] == []


def matrix(name):
    workflow = yaml.safe_load((ROOT / f".github/workflows/{name}.yml").read_text())
    return " ".join(workflow["jobs"]["stages"]["strategy"]["matrix"]["stages"]).split()


def test_the_scheduled_workflows_have_every_stage():
    assert ["peers", *matrix("platforms")] == [stage.target for stage in PLATFORMS]
    assert matrix("search") == [*(turn.name for turn in TURNS), *(stage.target for stage in LONG_RUNS)]


def test_the_workflows_name_actions_by_their_commits():
    texts = [path.read_text() for path in ROOT.glob(".github/**/*.yml")]
    used = set(re.findall(r"uses: (\w\S+)", "".join(texts)))
    assert {name for name in used if not re.search(r"@[0-9a-f]{40}$", name)} == {
        "pypa/gh-action-pypi-publish@release/v1"
    }


def listed(text):
    return sorted(re.findall(r"^([a-z0-9-]+) ", text, re.M))


def test_the_help_is_short_and_leads_to_every_target_and_stage():
    main = listed(make("help"))
    assert len(main) <= 16
    assert "help-all" in main
    assert listed(make("help-all")) == sorted(make_targets())
    assert {stage.target for stage in STAGES} <= make_targets()


def test_make_needs_no_tests(tmp_path):
    """The image and the Debian package are built from copies without them."""
    for name in ("Makefile", "pyproject.toml", "requirements", "scripts", "src"):
        (tmp_path / name).symlink_to(ROOT / name)
    assert "bin/kvorum" in make("-C", tmp_path, "--dry-run", "run")
    assert "run" in listed(make("-C", tmp_path, "help-all"))
