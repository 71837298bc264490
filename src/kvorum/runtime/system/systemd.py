"""Readiness notification for systemd (``sd_notify(3)``), required by units with ``Type=notify``."""

import os
import socket
import threading
from contextlib import suppress


def notify_ready() -> None:
    """Send READY=1 to the socket in ``NOTIFY_SOCKET``, if it is set.

    The member serves clients even if systemd cannot be reached, so this function never raises. Systemd may
    also be busy for a while, so a thread waits for it.
    """
    address = os.environ.get("NOTIFY_SOCKET", "")
    if address:
        with suppress(RuntimeError):  # there can be no more threads
            threading.Thread(target=_notify, args=(address,), daemon=True).start()


def _notify(address: str) -> None:
    if address.startswith("@"):
        address = "\0" + address[1:]  # the abstract namespace
    with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.sendto(b"READY=1", address)
