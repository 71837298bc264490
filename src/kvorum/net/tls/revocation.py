"""Certificate revocation lists, PEM or DER (RFC 5280 section 5).

As in etcd, a list is only a set of serial numbers. Its signature, issuer and dates are ignored, and it
applies to every certificate. A file may have several lists.
"""

from contextlib import suppress
from typing import Final, final

lazy from cryptography import x509

from kvorum.net.tls.certificate import Certificate
from kvorum.net.tls.expiry.dates import CertificateExpiry
from kvorum.net.tls.files import check_whole, read_file
from kvorum.net.tls.info import TlsError
from kvorum.net.tls.pem import blocks_of

_DER_SEQUENCE: Final = b"\x30"


@final
class RevocationList:
    """The serial numbers of one file."""

    def __init__(self, serials: frozenset[int], expiry: CertificateExpiry | None = None) -> None:
        self._serials: Final = serials
        self.expiry: Final = expiry
        """The date of the next update, if the list has one. It is only reported."""
        self.problem = ""
        """Why the present file cannot replace this list, or "" if nothing has failed."""

    @staticmethod
    def load(path: str) -> RevocationList:
        """Read a file. Raises TlsError."""
        data = read_file(path)
        if not data.startswith(_DER_SEQUENCE):
            check_whole(path, data)
        try:
            return _parse(data, path)
        except Exception:  # cryptography has errors that are not ValueError, such as InvalidVersion
            raise TlsError(f"{path}: x509: malformed crl") from None

    def revocation(self, certificates: tuple[Certificate, ...]) -> str:
        """Return which of these certificates the list names, or "" if it names none."""
        for certificate in certificates:
            if certificate.serial in self._serials:
                return f"transport: certificate serial {certificate.serial_hex} revoked"
        return ""


def _parse(data: bytes, path: str) -> RevocationList:
    encoded = [block.der for block in blocks_of(data) if block.kind == "X509 CRL"] or [data]
    lists, expiries = [x509.load_der_x509_crl(der) for der in encoded], []
    for one in lists:
        with suppress(ValueError):  # a list with malformed dates still applies
            if one.next_update_utc is not None:
                begin, end = int(one.last_update_utc.timestamp()), int(one.next_update_utc.timestamp())
                expiries.append(CertificateExpiry("", path, "", end, begin_seconds=begin, kind="crl"))
    serials = frozenset(entry.serial_number for one in lists for entry in one)
    return RevocationList(serials, min(expiries, key=lambda expiry: expiry.end_seconds, default=None))
