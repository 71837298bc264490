"""Run the simulator: ``python -m kvorum.sim``."""

import os
import signal
import sys

from kvorum.sim.bugs.source_imports import prefer_source

if any(argument.startswith("--bug") for argument in sys.argv):
    prefer_source()

from kvorum.sim.cli import main

try:
    status = main(sys.argv[1:])
    sys.stdout.flush()
except BrokenPipeError:  # a reader such as head has seen enough
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # Python flushes again at its exit
    status = 128 + signal.SIGPIPE
sys.exit(status)
