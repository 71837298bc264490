"""The address that a member advertises if it listens on all of them."""

import socket


def default_host() -> str:
    """Return the address of the interface with the default route, or an empty string if there is none.

    Connecting a UDP socket sends nothing, but makes the kernel choose the address.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect(("192.0.2.1", 9))  # TEST-NET-1 (RFC 5737)
        except OSError:
            return ""
        return str(probe.getsockname()[0])
