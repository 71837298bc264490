"""Certificate revocation lists, PEM or DER (RFC 5280 section 5).

As in etcd, a list is only a set of serial numbers. Its signature, issuer and dates are ignored, and it
applies to every certificate. If a list cannot be read, all certificates are refused.
"""

from typing import Final, final

from kvorum.net.tls.certificate import Certificate
from kvorum.net.tls.files import read_file
from kvorum.net.tls.info import TlsError
from kvorum.net.tls.lazy_x509 import x509
from kvorum.net.tls.pem import blocks_of


@final
class RevocationList:
    """The serial numbers of one file, or the error that prevented reading it."""

    def __init__(self, serials: frozenset[int], problem: str = "") -> None:
        self._serials: Final = serials
        self.problem: Final = problem

    @staticmethod
    def load(path: str) -> "RevocationList":
        """Read a file. Never raises."""
        try:
            return RevocationList(_parse(read_file(path)))
        except TlsError as error:
            return RevocationList(frozenset(), str(error))
        except Exception:  # cryptography has errors that are not ValueError, such as InvalidVersion
            return RevocationList(frozenset(), "x509: malformed crl")

    def refusal(self, certificates: tuple[Certificate, ...]) -> str:
        """Return why these certificates are refused, or "" if none is revoked."""
        if self.problem:
            return self.problem
        for certificate in certificates:
            if certificate.serial in self._serials:
                return f"transport: certificate serial {certificate.serial_hex} revoked"
        return ""


def _parse(data: bytes) -> frozenset[int]:
    der = next((block.der for block in blocks_of(data) if block.kind == "X509 CRL"), data)
    return frozenset(one.serial_number for one in x509.load_der_x509_crl(der))
