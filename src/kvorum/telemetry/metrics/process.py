"""Metrics of the process, ``process_*`` and ``os_fd_*``, read from ``/proc`` at each scrape.

A metric is left out if ``/proc`` does not have it, as on macOS or in gVisor. Source of behaviour: the Go
client library's process collector and etcd's ``pkg/runtime`` (Linux).
"""

import os
import resource
from collections.abc import Callable
from functools import cache, partial
from typing import Final

from kvorum.telemetry.closed_connections import CLOSED
from kvorum.telemetry.metrics.registry import Labels, Metrics

_UNLIMITED: Final = 1 << 64
_NETSTAT: Final = "/proc/self/net/netstat"
# Indexes of the fields of /proc/self/stat after the closing parenthesis (proc(5): field number - 3).
_STAT_START: Final = 19
_STAT_VIRTUAL: Final = 20
_STAT_RESIDENT: Final = 21


def bind_process(metrics: Metrics) -> None:
    metrics.bind("kvorum_closed_connections_total", lambda: {(limit,): n for limit, n in CLOSED.items()})
    metrics.bind("process_cpu_seconds_total", lambda: (times := os.times()).user + times.system)
    metrics.bind("process_virtual_memory_max_bytes", lambda: _limit(resource.RLIMIT_AS))
    for name in ("process_max_fds", "os_fd_limit"):
        metrics.bind(name, lambda: _limit(resource.RLIMIT_NOFILE))
    from_proc: dict[str, Callable[[], float]] = {
        "process_open_fds": _open_descriptors,
        "os_fd_used": _open_descriptors,
        "process_network_receive_bytes_total": lambda: _netstat("InOctets"),
        "process_network_transmit_bytes_total": lambda: _netstat("OutOctets"),
        "process_virtual_memory_bytes": lambda: _stat(_STAT_VIRTUAL),
        "process_resident_memory_bytes": lambda: _stat(_STAT_RESIDENT) * os.sysconf("SC_PAGE_SIZE"),
        "process_start_time_seconds": _start_time,
    }
    for name, read in from_proc.items():
        if _samples(read):
            metrics.bind(name, partial(_samples, read))


def _samples(read: Callable[[], float]) -> dict[Labels, float]:
    """Return the value, or none if its file is missing, forbidden or incomplete."""
    try:
        return {(): read()}
    except OSError, ValueError, LookupError:
        return {}


def _limit(what: int) -> int:
    soft, _ = resource.getrlimit(what)
    return _UNLIMITED if soft == resource.RLIM_INFINITY else soft


def _open_descriptors() -> int:
    return len(os.listdir("/proc/self/fd")) - 1  # without the descriptor of the listing itself


def _stat(field: int) -> int:
    with open("/proc/self/stat", "rb") as file:
        return int(file.read().rpartition(b")")[2].split()[field])


def _netstat(name: str) -> int:
    """Return a counter of the line pair ``IpExt``: its first line has the names, the second the values."""
    with open(_NETSTAT) as file:
        names, values = (line.split() for line in file if line.startswith("IpExt:"))
    return int(dict(zip(names, values, strict=True)).get(name, 0))


@cache
def _start_time() -> float:
    with open("/proc/stat", "rb") as file:
        (boot_time,) = (int(line.split()[1]) for line in file if line.startswith(b"btime "))
    return boot_time + _stat(_STAT_START) / os.sysconf("SC_CLK_TCK")
