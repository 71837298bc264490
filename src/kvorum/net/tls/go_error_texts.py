"""TLS errors in the words of Go's ``crypto/tls``, which operators know from etcd's log."""

import re
import ssl
from typing import Final

from kvorum.net.tls.certificate_policy import NameRefusedError
from kvorum.net.tls.client_hello import ClientHello

_ALERTS: Final = {
    "UNEXPECTED_MESSAGE": "unexpected message",
    "BAD_RECORD_MAC": "bad record MAC",
    "RECORD_OVERFLOW": "record overflow",
    "HANDSHAKE_FAILURE": "handshake failure",
    "BAD_CERTIFICATE": "bad certificate",
    "UNSUPPORTED_CERTIFICATE": "unsupported certificate",
    "CERTIFICATE_REVOKED": "revoked certificate",
    "CERTIFICATE_EXPIRED": "expired certificate",
    "CERTIFICATE_UNKNOWN": "unknown certificate",
    "ILLEGAL_PARAMETER": "illegal parameter",
    "UNKNOWN_CA": "unknown certificate authority",
    "ACCESS_DENIED": "access denied",
    "DECODE_ERROR": "error decoding message",
    "DECRYPT_ERROR": "error decrypting message",
    "PROTOCOL_VERSION": "protocol version not supported",
    "INSUFFICIENT_SECURITY": "insufficient security level",
    "INTERNAL_ERROR": "internal error",
    "USER_CANCELLED": "user canceled",
    "NO_RENEGOTIATION": "no renegotiation",
    "MISSING_EXTENSION": "missing extension",
    "UNSUPPORTED_EXTENSION": "unsupported extension",
    "UNRECOGNIZED_NAME": "unrecognized name",
    "CERTIFICATE_REQUIRED": "certificate required",
    "NO_APPLICATION_PROTOCOL": "no application protocol",
}
"""Go's text by OpenSSL's name of an alert, without OpenSSL's prefix."""

_OURS: Final = {
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "tls: client didn't provide a certificate",
    "NO_SHARED_CIPHER": "tls: no cipher suite supported by both client and server",
    "NO_SUITABLE_SIGNATURE_ALGORITHM": (
        "tls: peer doesn't support any of the certificate's signature algorithms"
    ),
    "NO_APPLICATION_PROTOCOL": "tls: client requested unsupported application protocols",
    "UNEXPECTED_EOF_WHILE_READING": "EOF",
    "WRONG_VERSION_NUMBER": "tls: first record does not look like a TLS handshake",
    "TOO_MANY_NON_ADVANCING_RECORDS": "tls: too many non-advancing records",
    "HTTP_REQUEST": "tls: first record does not look like a TLS handshake",
}
_VERIFICATION: Final = {
    9: "certificate has expired or is not yet valid",
    10: "certificate has expired or is not yet valid",
    18: "certificate signed by unknown authority",
    19: "certificate signed by unknown authority",
    20: "certificate signed by unknown authority",
    21: "certificate signed by unknown authority",
    24: "invalid certificate: parent certificate cannot sign this kind of certificate",
    26: "certificate specifies an incompatible key usage",
    27: "certificate signed by unknown authority",
}
"""Go's text by OpenSSL's error number (``X509_V_ERR_...``)."""
NO_CERTIFICATE: Final = _OURS["PEER_DID_NOT_RETURN_A_CERTIFICATE"]
_REFUSAL_KINDS: Final = (
    (r"remote error: tls: (.*certificate(?! required)|error decrypting message)", "own_certificate"),
    (r"tls: failed to verify certificate: .*certificate has expired", "expired_certificate"),
    (r"tls: failed to verify certificate: x509: certificate signed by unknown", "unknown_ca"),
    (r"tls: failed to verify certificate|x509: malformed certificate", "invalid_certificate"),
    (r"transport: certificate serial \w+ revoked", "revoked_certificate"),
    (r"client certificate authentication failed|tls: .* does not match any of DNSNames", "certificate_name"),
    (r"x509: (certificate is valid for|cannot validate certificate for)", "certificate_name"),
    (NO_CERTIFICATE, "no_certificate"),
    # HAProxy's ssl-hello-chk offers only SSL 3.0, and takes the alert for a sign of life.
    (r"tls: client offered only unsupported versions: (?!\[300\])|tls: no cipher suite", "tls_version"),
)


def explain(error: BaseException, *, server_side: bool, hello: ClientHello | None = None) -> str:
    """Return one line for a failed handshake or session."""
    if isinstance(error, ssl.SSLCertVerificationError):
        text = error.verify_message
        if not text.startswith("x509: "):  # OpenSSL has refused, not chains.py
            text = f"x509: {_VERIFICATION.get(error.verify_code, text)}"
        return f"tls: failed to verify certificate: {text}" if server_side else text
    if isinstance(error, NameRefusedError):
        return str(error)
    if isinstance(error, ConnectionResetError):
        return "read: connection reset by peer"
    if not isinstance(error, ssl.SSLError):
        return str(error) or "EOF"
    reason = getattr(error, "reason", None) or ""
    before, alert, name = reason.partition("_ALERT_")
    if alert and before.startswith(("SSL", "TLS")):  # OpenSSL 4 says TLS where earlier releases say SSLV3
        return f"remote error: tls: {_ALERTS.get(name, name.lower().replace('_', ' '))}"
    if reason in ("UNSUPPORTED_PROTOCOL", "VERSION_TOO_LOW") and hello is not None:
        offered = " ".join(f"{version:x}" for version in hello.versions)
        return f"tls: client offered only unsupported versions: [{offered}]"
    return _OURS.get(reason) or f"tls: {(reason or str(error)).lower().replace('_', ' ')}"


def refusal_kind(reason: str) -> str:
    """Return the name under which a server counts a failed handshake, or "" if a probe may be the cause."""
    return next((kind for pattern, kind in _REFUSAL_KINDS if re.match(pattern, reason)), "")
