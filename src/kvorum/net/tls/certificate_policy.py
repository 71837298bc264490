"""Checks of a verified certificate: its names, its addresses, and the revocation list.

After its signatures were verified, a certificate is checked in this order. Its name must be allowed
(``--peer-cert-allowed-cn`` and similar flags). On the peer port, it must be valid for the address that the
connection comes from. It must not be revoked (``revocation.py``). Order and texts are etcd's,
``client/pkg/transport/listener_tls.go``.
"""

import socket
import ssl
from collections.abc import Sequence
from typing import Any, Final, cast

from kvorum.base.golang import quote
from kvorum.net.host_names import addresses, look_up
from kvorum.net.tls.certificate import Certificate, go_strings
from kvorum.net.tls.info import TlsInfo

_DER: Final = 2
"""``_ssl.ENCODING_DER``."""


def shown_chain(session: ssl.SSLObject | ssl.SSLSocket) -> list[bytes]:
    """Return the certificates that a peer has sent so far as DER, its own first."""
    inner = cast("Any", session)._sslobj  # the method is public since Python 3.13
    return [one.public_bytes(_DER) for one in inner.get_unverified_chain() or ()]


def shown_certificates(session: ssl.SSLObject) -> tuple[Certificate, ...]:
    """Return the certificates of a peer that must have sent one, its own first.

    Raises:
        ValueError: a certificate cannot be parsed, or is missing.
    """
    own = session.getpeercert(binary_form=True)
    if own is None:
        raise ValueError("a certificate was requested, but the peer sent none")
    return tuple(map(Certificate.parse, shown_chain(session) or [own]))


def name_refusal(info: TlsInfo, certificate: Certificate) -> str:
    """Return why the names in a certificate are not allowed, or "" if they are."""
    allowed = True
    if info.allowed_cns:
        allowed = certificate.common_name in info.allowed_cns
    elif info.allowed_hostnames:
        allowed = any(certificate.is_for(host) for host in info.allowed_hostnames)
    return "" if allowed else "client certificate authentication failed"


async def address_refusal(certificate: Certificate, host: str) -> str:
    """Return why a certificate is not valid for the address of its connection, or "" if it is.

    A certificate without names and addresses is valid for every address. Names are looked up in both
    directions, as in etcd.
    """
    if not certificate.addresses and not certificate.dns_names:
        return ""
    if certificate.addresses:
        mismatch = certificate.mismatch(host)
        if not mismatch or not certificate.dns_names:
            return mismatch
    found, problem = await _is_host_of(host, certificate.dns_names)
    if found:
        return ""
    because = f" ({problem})" if problem else ""
    return f"tls: {quote(host)} does not match any of DNSNames {go_strings(certificate.dns_names)}{because}"


async def _is_host_of(host: str, names: Sequence[str]) -> tuple[bool, str]:
    suffixes = tuple(name[1:] for name in names if name.startswith("*."))
    plain = [name for name in names if not name.startswith("*.")]
    problem = ""
    try:
        own, _ = await look_up(socket.getnameinfo, (host, 0), socket.NI_NAMEREQD | socket.NI_NUMERICSERV)
        own = own.rstrip(".")
        if own in plain or (suffixes and own.endswith(suffixes)):
            return True, ""
    except OSError:
        problem = f"lookup {host}: no such host"
    for name in plain:
        try:
            found = await addresses(name, 0)
        except (OSError, ValueError):
            problem = f"lookup {name}: no such host"
            continue
        if any(address[0] == host for *_, address in found):
            return True, ""
    if suffixes and not problem:
        return any(own.endswith(suffixes) for own in await look_up(_dns_names, host)), ""
    return False, problem


def _dns_names(address: str) -> list[str]:
    """Return all names of an address. The system's resolver returns one of them.

    In Kubernetes, a pod has a name for each of its services.
    """
    import dns.exception  # loaded late, because few members need it
    import dns.resolver

    try:
        return [record.to_text().rstrip(".") for record in dns.resolver.resolve_address(address)]
    except dns.exception.DNSException:
        return []
