"""Runs a command of Kvorum for its launcher in bin. Usage: start.py MODULE COMMAND ARGUMENTS..."""

import os
import sys

module = sys.argv[1]
del sys.argv[:2]
try:  # pgrep, top and the journal show this name, which would be "python3"
    with open("/proc/self/comm", "wb", buffering=0) as name:
        name.write(os.fsencode(os.path.basename(sys.argv[0])))
except OSError:
    pass
sys.exit(__import__(module, fromlist=["main"]).main())
