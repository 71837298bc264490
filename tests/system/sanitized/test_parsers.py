"""Our parsers give the same result or error for mutated inputs, compiled and interpreted."""

import os
import subprocess
import sys
from collections import Counter

from tests.system.sanitized.parsers import PARSERS
from tests.tidy.source import ROOT

INPUTS = 4000
"""For each parser."""


def test_both_builds_agree_on_mutated_inputs(sanitized, seed, tmp_path):
    outputs = {"interpreted": tmp_path / "interpreted.txt", "compiled": tmp_path / "compiled.txt"}
    command = [sys.executable, "-m", "tests.system.sanitized.mutated", str(seed), str(INPUTS)]
    environment = os.environ | {"PYTHONHASHSEED": "0"}
    runs = [
        subprocess.Popen([*command, output], cwd=ROOT, env=environment | variables)
        for output, variables in zip(outputs.values(), ({}, sanitized), strict=True)
    ]
    assert [run.wait() for run in runs] == [0, 0]
    interpreted, compiled = (output.read_text().splitlines() for output in outputs.values())
    assert (interpreted.pop(0), compiled.pop(0)) == tuple(outputs)
    differences = {}
    for expected, found in zip(interpreted, compiled, strict=True):
        if expected != found:
            differences.setdefault(expected.split()[0], f"interpreted: {expected}\n   compiled: {found}")
    assert not differences, "\n".join(differences.values())
    # A parser that refuses everything shows that its samples or its function are out of date.
    accepted = Counter(line.split()[0] for line in compiled if line.split()[2] == "returns")
    assert not [name for name in PARSERS if accepted[name] < INPUTS // 100]
