"""Certificate revocation lists, PEM or DER (RFC 5280 section 5).

As in etcd, a list is only a set of serial numbers. Its signature, issuer and dates are ignored, and it
applies to every certificate. If a list cannot be read, all certificates are refused.
"""

from contextlib import suppress
from typing import Final, final

from kvorum.net.tls.certificate import Certificate
from kvorum.net.tls.expiry.dates import CertificateExpiry
from kvorum.net.tls.files import read_file
from kvorum.net.tls.info import TlsError
from kvorum.net.tls.lazy_x509 import x509
from kvorum.net.tls.pem import blocks_of


@final
class RevocationList:
    """The serial numbers of one file, or the error that prevented reading it."""

    def __init__(
        self, serials: frozenset[int], problem: str = "", expiry: CertificateExpiry | None = None
    ) -> None:
        self._serials: Final = serials
        self.problem: Final = problem
        self.expiry: Final = expiry
        """The date of the next update, if the list has one. It is only reported."""

    @staticmethod
    def load(path: str) -> "RevocationList":
        """Read a file. Never raises."""
        try:
            return _parse(read_file(path), path)
        except TlsError as error:
            return RevocationList(frozenset(), str(error))
        except Exception:  # cryptography has errors that are not ValueError, such as InvalidVersion
            return RevocationList(frozenset(), "x509: malformed crl")

    def refusal(self, certificates: tuple[Certificate, ...]) -> str:
        """Return why a new connection with these certificates is refused, or "" if it is not."""
        return self.problem or self.revocation(certificates)

    def revocation(self, certificates: tuple[Certificate, ...]) -> str:
        """Return which of these certificates the list names, or "" if it names none."""
        for certificate in certificates:
            if certificate.serial in self._serials:
                return f"transport: certificate serial {certificate.serial_hex} revoked"
        return ""


def _parse(data: bytes, path: str) -> RevocationList:
    der = next((block.der for block in blocks_of(data) if block.kind == "X509 CRL"), data)
    parsed, expiry = x509.load_der_x509_crl(der), None
    with suppress(ValueError):  # a list with malformed dates still applies
        if parsed.next_update_utc is not None:
            begin, end = int(parsed.last_update_utc.timestamp()), int(parsed.next_update_utc.timestamp())
            expiry = CertificateExpiry("", path, "", end, begin_seconds=begin, kind="crl")
    return RevocationList(frozenset(entry.serial_number for entry in parsed), expiry=expiry)
