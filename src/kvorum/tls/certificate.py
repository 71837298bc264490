"""The parts of a peer's certificate that the rules need.

Names are matched as in Go's ``crypto/x509`` (``VerifyHostname``). An IP address is compared only with the
addresses, and a host name only with the DNS names. ``*`` stands for the whole leftmost label.
"""

import ipaddress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import final

from kvorum.golang import quote
from kvorum.tls.lazy_x509 import x509


@final
@dataclass(frozen=True)
class Certificate:
    """The relevant fields of a certificate whose signatures were verified."""

    serial: int
    common_name: str
    """The last common name in the subject, as in Go, or ""."""
    dns_names: tuple[str, ...]
    addresses: tuple[str, ...]
    """As ``ipaddress`` formats them."""
    not_after: datetime

    @staticmethod
    def parse(der: bytes) -> "Certificate":
        """Parse a DER certificate. Raises ValueError, as ``cryptography`` is stricter than OpenSSL."""
        try:
            return Certificate._parse(der)
        except Exception as error:  # cryptography raises many kinds, even TypeError
            raise ValueError(str(error)) from None

    @staticmethod
    def _parse(der: bytes) -> "Certificate":
        certificate = x509.load_der_x509_certificate(der)
        names = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        common_name = str(names[-1].value) if names else ""
        dns_names: tuple[str, ...] = ()
        addresses: tuple[str, ...] = ()
        try:
            found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
            dns_names = tuple(found.get_values_for_type(x509.DNSName))
            addresses = tuple(str(one) for one in found.get_values_for_type(x509.IPAddress))
        except x509.ExtensionNotFound:
            pass
        not_after = certificate.not_valid_after_utc
        return Certificate(certificate.serial_number, common_name, dns_names, addresses, not_after)

    def is_for(self, host: str) -> bool:
        """Return whether the certificate names a host: a DNS name, or an IP address (in brackets or not)."""
        return not self.mismatch(host)

    def mismatch(self, host: str) -> str:
        """Return why the certificate does not name a host, in Go's words, or "" if it does."""
        bare = host[1:-1] if host.startswith("[") and host.endswith("]") else host
        try:
            address = str(ipaddress.ip_address(bare))
        except ValueError:
            return self._name_mismatch(host)
        if address in self.addresses:
            return ""
        if not self.addresses:
            return f"x509: cannot validate certificate for {host} because it doesn't contain any IP SANs"
        return f"x509: certificate is valid for {', '.join(self.addresses)}, not {host}"

    def _name_mismatch(self, host: str) -> str:
        if any(_matches(pattern, host) for pattern in self.dns_names):
            return ""
        if not self.dns_names:
            return f"x509: certificate is not valid for any names, but wanted to match {host}"
        return f"x509: certificate is valid for {', '.join(self.dns_names)}, not {host}"

    def expired(self, now: datetime | None = None) -> bool:
        """Return whether the certificate has expired."""
        return (now or datetime.now(UTC)) > self.not_after

    @property
    def serial_hex(self) -> str:
        """The serial number in hexadecimal, in whole bytes."""
        return self.serial.to_bytes((self.serial.bit_length() + 7) // 8, "big").hex()


def _matches(pattern: str, host: str) -> bool:
    """Return whether a DNS name of a certificate matches a host."""
    patterns = pattern.lower().rstrip(".").split(".")
    labels = host.lower().rstrip(".").split(".")
    if len(patterns) != len(labels) or not all(labels):
        return False
    if patterns[0] == "*" and len(patterns) > 1:
        return patterns[1:] == labels[1:]
    return patterns == labels


def go_strings(texts: tuple[str, ...]) -> str:
    """Return a list of strings as Go prints it with ``%q``."""
    return f"[{' '.join(quote(text) for text in texts)}]"
