"""Ports for servers under test.

A server that restarts needs the same port again, so ``:0`` is not enough. The ports are below the kernel's
ephemeral range (32768 and up on Linux), so that no outgoing connection can use one between the check and the
server's bind. Each test process starts its search at a different port, and locks the ports that it returns
until it ends. All checkouts lock the same file, whatever ``TMPDIR`` is, because concurrent runs share the
ports, but not the directory.
"""

import fcntl
import os
import socket
import tempfile
from typing import Final

_FIRST: Final = 20_000
_COUNT: Final = 12_000
_STRIDE: Final = 97  # a prime, so that neighbouring process ids are far apart

_next = os.getpid() * _STRIDE % _COUNT


_directory = "/tmp" if os.path.isdir("/tmp") else tempfile.gettempdir()
_locks = os.open(os.path.join(_directory, f"kvorum-test-ports-{os.getuid()}"), os.O_RDWR | os.O_CREAT, 0o600)


def _is_ours(port: int) -> bool:
    """Lock the port's byte in a file that all test processes share. Return False if it is locked."""
    try:
        fcntl.lockf(_locks, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
    except OSError:
        return False
    return True


def _is_free(port: int) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def free_port() -> int:
    """Return a loopback TCP port without a listener. A process never gets the same port twice."""
    global _next
    for _ in range(_COUNT):
        port = _FIRST + _next
        _next = (_next + 1) % _COUNT
        if _is_ours(port) and _is_free(port):
            return port
    raise RuntimeError("no free port")


def _has_ipv6() -> bool:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


HAS_IPV6: Final = _has_ipv6()
"""Many containers have no IPv6, and some administrators turn it off."""
OTHER_LOOPBACK: Final = "[::1]" if HAS_IPV6 else "127.0.0.2"
"""A loopback address other than 127.0.0.1, as a URL spells it."""


def is_probed(end: socket.socket) -> bool:
    """Return whether the other end of a local connection uses TCP keepalive."""
    here, there = (f"0100007F:{port:04X}" for port in (end.getsockname()[1], end.getpeername()[1]))
    with open("/proc/net/tcp") as table:
        rows = [line.split() for line in table]
    # While sockets come and go, a row may be listed twice. The kernel's code of the keepalive timer is 02.
    return any(row[1:3] == [there, here] and row[5].startswith("02:") for row in rows)
