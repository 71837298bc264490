"""Python imports this module at its start if it is in PYTHONPATH. It hides what macOS does not have.

``make test-portable`` uses it, so that the tests run with the fallbacks for other systems.
"""

import fcntl
import os
import signal
import socket

_LINUX_ONLY = {
    fcntl: ("F_OFD_SETLK",),
    os: ("posix_fallocate", "posix_fadvise", "fdatasync", "eventfd", "RWF_DSYNC"),
    signal: ("SIGPWR",),
    socket: ("SOCK_CLOEXEC", "SOCK_NONBLOCK"),
}

for _module, _names in _LINUX_ONLY.items():
    for _name in _names:
        if hasattr(_module, _name):
            delattr(_module, _name)

# Only macOS has this command. A harmless one stands in for it, because no test cuts the power.
vars(fcntl)["F_FULLFSYNC"] = fcntl.F_GETFD
