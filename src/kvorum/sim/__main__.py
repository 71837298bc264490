"""Run the simulator: ``python -m kvorum.sim``."""

import sys

from kvorum.sim.bugs.source_imports import prefer_source

if any(argument.startswith("--bug") for argument in sys.argv):
    prefer_source()

from kvorum.sim.cli import run_program

run_program()
