"""Each test belongs to the gate or to a stage of the release, by the commands that make would run."""

import json
import re
import shlex
import subprocess
import sys
from collections import Counter

import pytest
import yaml

from tests.release.runner import outside_make
from tests.release.stages import STAGES
from tests.system.platforms.hosts.__main__ import PARTS
from tests.tidy.source import ROOT, name_of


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
        [sys.executable, "-m", "pytest", "-qq", "--collect-only", "-m", "", "-p", "tests.release.listing"],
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


def test_the_scheduled_workflow_has_every_stage():
    workflow = yaml.safe_load((ROOT / ".github/workflows/test-release.yml").read_text())
    groups = workflow["jobs"]["stages"]["strategy"]["matrix"]["stages"]
    assert ["peers", *" ".join(groups).split()] == [stage.target for stage in STAGES]


def test_the_help_begins_with_ten_targets_and_names_each_target_once():
    text = make("help")
    assert len(text.partition("\n\n")[0].splitlines()) == 1 + 10
    described = re.findall(r"^([a-z-]+):.*## ", (ROOT / "Makefile").read_text(), re.M)
    assert sorted(re.findall(r"^([a-z-]+) ", text, re.M)) == sorted(described)
