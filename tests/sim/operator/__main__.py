"""The command line: ``python -m tests.sim.operator`` has the options of ``python -m tests.sim``."""

import sys

from kvorum.sim.bugs.source_imports import prefer_source

if any(argument.startswith("--bug") for argument in sys.argv):
    prefer_source()

from kvorum.sim.cli import main
from tests.sim.operator.run import OPERATOR

sys.exit(main(sys.argv[1:], OPERATOR))
