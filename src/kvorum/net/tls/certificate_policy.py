"""Checks of a verified certificate: its names, its addresses, and the revocation list.

After its signatures were verified, a certificate is checked in this order. Its name must be allowed
(``--peer-cert-allowed-cn`` and similar flags). On the peer port, it must be valid for the address that the
connection comes from. It must not be revoked (``revocation.py``). Order and texts are etcd's,
``client/pkg/transport/listener_tls.go``.
"""

import socket
import ssl
from collections.abc import Sequence
from contextlib import suppress
from ipaddress import ip_address
from typing import Final, final

lazy import dns.exception
lazy import dns.resolver

from kvorum.base.golang import quote
from kvorum.net.host_names import addresses, look_up
from kvorum.net.tls.certificate import Certificate, go_strings
from kvorum.net.tls.info import TlsInfo

HOSTS_FILE = "/etc/hosts"  # not final: tests change it


@final
class NameRefusedError(ssl.SSLError):
    """A handshake has failed because the names in the peer's ``certificate`` are not allowed."""

    def __init__(self, reason: str, certificate: Certificate) -> None:
        super().__init__(0, reason)
        self.certificate: Final = certificate


def shown_certificates(session: ssl.SSLObject) -> tuple[Certificate, ...]:
    """Return the certificates of a peer that must have sent one, its own first.

    Raises:
        ValueError: a certificate cannot be parsed, or is missing.
    """
    own = session.getpeercert(binary_form=True)
    if own is None:
        raise ValueError("a certificate was requested, but the peer sent none")
    return tuple(map(Certificate.parse, session.get_unverified_chain() or [own]))


def name_refusal(info: TlsInfo, certificate: Certificate) -> str:
    """Return why the names in a certificate are not allowed, or "" if they are."""
    allowed = True
    if info.allowed_cns:
        allowed = certificate.common_name in info.allowed_cns
    elif info.allowed_hostnames:
        allowed = any(not certificate.mismatch(host) for host in info.allowed_hostnames)
    return "" if allowed else "client certificate authentication failed"


def check_names(info: TlsInfo, der: bytes) -> None:
    """Raise ssl.SSLError if the names in a verified certificate are not allowed."""
    if info.allowed_cns or info.allowed_hostnames:
        try:
            certificate = Certificate.parse(der)
        except ValueError:
            raise ssl.SSLError(0, "malformed certificate") from None
        if refusal := name_refusal(info, certificate):
            raise NameRefusedError(refusal, certificate)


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

    def match(own: Sequence[str]) -> bool:
        return any(name in plain or name.endswith(suffixes) for name in own)

    problem, may_have_more = "", False
    try:
        own, may_have_more = await look_up(_first_names, host)
        if match(own):
            return True, ""
    except OSError:
        problem = f"lookup {host}: no such host"
    for name in plain:
        try:
            found = await addresses(name, 0)
        except OSError, ValueError:
            problem = f"lookup {name}: no such host"
            continue
        if any(address[0] == host for *_, address in found):
            return True, ""
    return may_have_more and match(await look_up(_dns_names, host)), problem


def _first_names(address: str) -> tuple[list[str], bool]:
    """Return names of an address, and whether DNS may have more. Raises OSError if it has no name.

    As in Go, all names on all lines of the hosts file count, and DNS is asked only if there are none.
    """
    wanted, names = ip_address(address), []
    with suppress(OSError), open(HOSTS_FILE, errors="replace") as file:
        for words in (line.partition("#")[0].split() for line in file):
            with suppress(ValueError):
                if words and ip_address(words[0]) == wanted:
                    names += [name.removesuffix(".") for name in words[1:]]
    if names:
        return names, False
    name, _ = socket.getnameinfo((address, 0), socket.NI_NAMEREQD | socket.NI_NUMERICSERV)
    return [name.removesuffix(".")], True


def _dns_names(address: str) -> list[str]:
    """Return all names of an address. The system's resolver returns one of them.

    In Kubernetes, a pod has a name for each of its services.
    """
    try:
        return [record.to_text().rstrip(".") for record in dns.resolver.resolve_address(address)]
    except dns.exception.DNSException:
        return []
