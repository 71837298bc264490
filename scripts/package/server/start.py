"""Runs a command of Kvorum for its launcher in bin. Usage: start.py MODULE COMMAND ARGUMENTS..."""

import atexit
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
code = None


@atexit.register  # before all other handlers, so it runs after them, and after the threads have ended
def end_at_once() -> None:
    """Leave the memory to the kernel. Freeing each object would take a twentieth of a short command."""
    if code is not None:
        try:
            sys.stdout.flush()
            sys.stderr.flush()
        except OSError:  # Python's own exit tries again, and reports it
            return
        os._exit(code)


code = __import__(module, fromlist=["main"]).main()
sys.exit(code)
