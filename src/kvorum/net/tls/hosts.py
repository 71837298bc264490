"""Whether a certificate names a host, by the rules of Go's ``crypto/x509`` (``VerifyHostname``).

An IP address is compared only with the addresses, and a host name only with the DNS names. ``*`` stands for
the whole leftmost label. The common name is never used.
"""

import ipaddress
import re
from collections.abc import Sequence
from typing import Final

_HOST_NAME: Final = re.compile(r"\w[\w-]*(\.\w[\w-]*)*\.?", re.ASCII)


def mismatch(dns_names: Sequence[str], addresses: Sequence[str], host: str) -> str:
    """Return why a certificate with these names is not for a host, in Go's words, or "" if it is."""
    try:
        address = _address(host[1:-1] if host.startswith("[") and host.endswith("]") else host)
    except ValueError:
        if any(name.lower() in _matching_names(host) for name in dns_names):
            return ""
        if not dns_names:
            return f"x509: certificate is not valid for any names, but wanted to match {host}"
        return f"x509: certificate is valid for {', '.join(dns_names)}, not {host}"
    if address in map(_address, addresses):
        return ""
    if not addresses:
        return f"x509: cannot validate certificate for {host} because it doesn't contain any IP SANs"
    return f"x509: certificate is valid for {', '.join(addresses)}, not {host}"


def _address(text: str) -> object:
    address = ipaddress.ip_address(text)
    return getattr(address, "ipv4_mapped", None) or address


def _matching_names(host: str) -> tuple[str, ...]:
    """Return the DNS names that stand for a host. What is no valid host name matches only itself."""
    if host in ("", ".") or not host.isascii():
        return ()
    host = host.lower()
    if not _HOST_NAME.fullmatch(host):
        return (host,)
    bare = host.removesuffix(".")
    parent = bare.partition(".")[2]
    return (host, bare, f"*.{parent}") if parent else (host, bare)
