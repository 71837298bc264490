"""The parts of a peer's certificate that the rules need."""

from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from typing import final

lazy from cryptography import x509

from kvorum.base.golang import quote
from kvorum.net.tls import hosts
from kvorum.net.tls.expiry.dates import CertificateExpiry, expiry_of_parsed
from kvorum.net.tls.parsing import CACHED_CERTIFICATES, load_certificate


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
    expiry: CertificateExpiry | None = None

    @staticmethod
    @lru_cache(CACHED_CERTIFICATES)
    def parse(der: bytes) -> Certificate:
        """Parse a DER certificate. Raises ValueError, as ``cryptography`` is stricter than OpenSSL."""
        try:
            return Certificate._parse(der)
        except Exception as error:  # cryptography raises many kinds, even TypeError
            raise ValueError(str(error)) from None

    @staticmethod
    def _parse(der: bytes) -> Certificate:
        certificate = load_certificate(der)
        names = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        common_name = str(names[-1].value) if names else ""
        dns_names: tuple[str, ...] = ()
        addresses: tuple[str, ...] = ()
        with suppress(x509.ExtensionNotFound):
            found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
            dns_names = tuple(found.get_values_for_type(x509.DNSName))
            addresses = tuple(str(one) for one in found.get_values_for_type(x509.IPAddress))
        expiry = expiry_of_parsed(certificate)
        return Certificate(certificate.serial_number, common_name, dns_names, addresses, expiry)

    def mismatch(self, host: str) -> str:
        """Return why the certificate does not name a host or IP address, in Go's words, or "" if it does."""
        return hosts.mismatch(self.dns_names, self.addresses, host)

    @property
    def serial_hex(self) -> str:
        """The serial number in hexadecimal, in whole bytes."""
        return self.serial.to_bytes((self.serial.bit_length() + 7) // 8, "big").hex()


def go_strings(texts: tuple[str, ...]) -> str:
    """Return a list of strings as Go prints it with ``%q``."""
    return f"[{' '.join(quote(text) for text in texts)}]"
