"""When certificates expire, which of them matter, and how early that deserves a warning."""

import time
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple, final

lazy from cryptography import x509

from kvorum.base import limits
from kvorum.net.tls.files import read_certificates
from kvorum.net.tls.info import TlsError
from kvorum.net.tls.parsing import load_certificate
lazy from kvorum.net.tls.trust.chain_link import ChainLink

DAY_SECONDS: Final = 24 * 3600
_OWN_AUTHORITIES: Final = 8
"""A file with more authorities is a public bundle. Some of those are always near their expiry."""


@final
class CertificateExpiry(NamedTuple):
    """A certificate or revocation list, with its ``use`` such as "client port". Times count from 1970."""

    use: str
    file: str
    subject: str
    end_seconds: int
    issuer: str = ""
    begin_seconds: int = 0
    """0 if it is not known, so that the certificate counts as long-lived."""
    kind: str = "certificate"
    """``certificate`` in a certificate file, ``ca`` in a file of authorities, or ``crl``."""
    position: int = 1
    """Its number in the file."""
    is_optional: bool = False
    """Whether it is an authority that may remain in its file after it has expired."""

    @property
    def lifetime_seconds(self) -> int:
        return max(self.end_seconds - self.begin_seconds, 0)

    @property
    def end_text(self) -> str:
        """The time of the expiry, for messages."""
        end = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(seconds=max(self.end_seconds, 0))
        return f"{end:%Y-%m-%d %H:%M:%S} UTC"

    def matters(self, now: float) -> bool:
        """Return whether connections may still depend on it."""
        return not self.is_optional or now < self.end_seconds

    def is_due(self, now: float) -> bool:
        """Return whether it should have been renewed by now."""
        return self._ends_within(limits.CERTIFICATE_WARNING_DAYS, limits.CERTIFICATE_WARNING_SHARE, now)

    def is_urgent(self, now: float) -> bool:
        """Return whether it has expired, or is about to."""
        return self._ends_within(limits.CERTIFICATE_ACTION_DAYS, limits.CERTIFICATE_ACTION_SHARE, now)

    def used_by(self, use: str) -> CertificateExpiry:
        """Return a copy for a port or a caller."""
        return self._replace(use=f"{use}'s CA" if self.kind == "ca" else use)

    def _ends_within(self, days: int, share: float, now: float) -> bool:
        return self.end_seconds - now <= min(days * DAY_SECONDS, share * self.lifetime_seconds)


def expiry_of(der: bytes, use: str, file: str = "") -> CertificateExpiry | None:
    """Return the expiry of a certificate, or None if it cannot be parsed."""
    try:
        return expiry_of_parsed(load_certificate(der), use, file)
    except Exception:  # cryptography raises many kinds, even TypeError
        return None


def expiry_of_parsed(found: x509.Certificate, use: str = "", file: str = "") -> CertificateExpiry | None:
    """Return the expiry of a parsed certificate, or None if its dates are malformed."""
    try:
        begin, end = found.not_valid_before_utc.timestamp(), found.not_valid_after_utc.timestamp()
    except ValueError:
        return None
    try:
        subject, issuer = found.subject.rfc4514_string(), found.issuer.rfc4514_string()
    except Exception:  # cryptography cannot decode every name that Go accepts, such as those in Latin-1
        subject = issuer = ""
    return CertificateExpiry(use, file, subject, int(end), issuer, int(begin))


def expiries_in(use: str, cert_file: str, ca_file: str = "") -> list[CertificateExpiry]:
    """Return the expiries of a chain and of the authorities that matter. Unreadable files have none."""
    found = expiries_of_chain(_read(cert_file), cert_file, ca_file)
    return [expiry.used_by(use) for expiry in found if expiry.matters(time.time())]


def expiries_of_chain(loaded: Sequence[bytes], cert_file: str, ca_file: str) -> list[CertificateExpiry]:
    """Return the expiries of the chain that was loaded from a file, and those of the authorities."""
    chain, authorities = _parse(loaded, cert_file, "certificate"), _parse(_read(ca_file), ca_file, "ca")
    roots = {expiry: link for expiry, link in authorities.items() if link.subject == link.issuer}
    chain = {
        expiry: link
        for expiry, link in chain.items()
        if expiry.position == 1 or not _is_renewed(expiry, link, chain | roots)
    }
    return [*chain, *_needed(authorities, list(chain.values()))]


def _read(path: str) -> list[bytes]:
    try:
        return read_certificates(path) if path else []
    except TlsError:
        return []


def _parse(certificates: Sequence[bytes], path: str, kind: str) -> dict[CertificateExpiry, ChainLink]:
    return {
        expiry._replace(kind=kind, position=position): link
        for position, link in enumerate(map(ChainLink, certificates), 1)
        if (expiry := expiry_of_parsed(link.parsed, file=path))
    }


def _is_renewed(old: CertificateExpiry, link: ChainLink, others: dict[CertificateExpiry, ChainLink]) -> bool:
    """Return whether another certificate with the same name and key lasts longer."""
    return any(
        expiry.end_seconds > old.end_seconds
        and (other.subject, other.key_info) == (link.subject, link.key_info)
        for expiry, other in others.items()
    )


def _needed(
    authorities: dict[CertificateExpiry, ChainLink], chain: list[ChainLink]
) -> list[CertificateExpiry]:
    """Return the authorities that have signed the chain, and the newest one of each name.

    The signature decides, because a new authority may have the name of the old one but another key.
    """
    by_end = sorted(authorities.items(), key=lambda entry: entry[0].end_seconds)
    signers = {
        link: expiry
        for link in chain
        for expiry, authority in by_end
        if link.issuer == authority.subject and not link.signature_refusal(authority)
    }
    required = set(signers.values())
    newest = {authority.subject: expiry for expiry, authority in by_end}
    others = set(newest.values()) if len(newest) <= _OWN_AUTHORITIES else set()
    if others and not required:
        required.add(by_end[-1][0])  # after the last authority has expired, no certificate is accepted
    return [
        expiry._replace(is_optional=expiry not in required)
        for expiry in authorities
        if expiry in required or expiry in others
    ]
