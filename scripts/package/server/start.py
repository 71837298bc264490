"""Runs a command of Kvorum for its launcher in bin. Usage: start.py MODULE COMMAND ARGUMENTS..."""

import fcntl
import os
import sys

# An installation deletes no release whose lock is held, because a command imports modules as long as it runs.
if os.path.exists(lock := os.path.join(sys.prefix, "running.lock")):
    fcntl.flock(os.open(lock, os.O_RDONLY), fcntl.LOCK_SH)
module = sys.argv[1]
del sys.argv[:2]
try:  # pgrep, top and the journal show this name, which would be "python3"
    with open("/proc/self/comm", "wb", buffering=0) as name:
        name.write(os.fsencode(os.path.basename(sys.argv[0])))
except OSError:
    pass
sys.exit(__import__(module, fromlist=["main"]).main())
