"""OpenSSL contexts from certificate files, with errors in the words of etcd and Go.

A context trusts every certificate in the authority file, root or not, as Go's certificate pools do.

Clients cannot resume TLS 1.3 sessions. A resumed session would admit a client without verifying its
certificate again, and etcd's clients keep their connections open anyway. In TLS 1.2, Python cannot switch
resumption off. But a session is valid only for the context that made it, and a new certificate or authority
file creates a new context. The revocation list and the dates of the client's certificates are checked again.
Clients with certificates get no tickets, because a ticket lacks the intermediate certificates.

Source: etcd ``client/pkg/transport/listener.go``, ``client/pkg/tlsutil``; Go ``crypto/tls.X509KeyPair``.
"""

import os
import re
import ssl
from typing import Final, final

from kvorum import regular_files
from kvorum.tls.certificate import go_strings
from kvorum.tls.info import TlsError, TlsInfo
from kvorum.tls.lazy_x509 import x509
from kvorum.tls.names import check_cipher_suites, check_versions, set_cipher_suites, set_versions

ALPN: Final = ("http/1.1", "h2")
"""In order of preference. Clients that support both (curl, browsers) want the HTTP API; gRPC clients offer
only ``h2``."""
_READABLE_BY_OTHERS: Final = 0o004
_PEM_KIND: Final = re.compile(rb"^-----BEGIN ([ -,.-~]+)-----\s*$", re.MULTILINE)


@final
class ServerContext(ssl.SSLContext):
    """A listener's context. ``names_users``: the common name of a client certificate may stand for a user."""

    names_users = False
    only_p256: ssl.SSLContext
    """The same with one group, for clients that might choose a slow one. Python 3.11 cannot set a list."""


def server_context(info: TlsInfo) -> ServerContext:
    """Return the context of a listener. Raises TlsError."""
    context = _server_context(info)
    context.only_p256 = _server_context(info)
    context.only_p256.set_ecdh_curve("prime256v1")
    return context


def _server_context(info: TlsInfo) -> ServerContext:
    if not info.key_file or not info.cert_file:
        raise TlsError(
            f"KeyFile and CertFile must both be present[key: {info.key_file}, cert: {info.cert_file}]"
        )
    context = ServerContext(ssl.PROTOCOL_TLS_SERVER)
    context.names_users = info.client_cert_auth
    _prepare(context, info)
    load_pair(context, info.cert_file, info.key_file)
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_CIPHER_SERVER_PREFERENCE
    context.num_tickets = 0
    context.set_alpn_protocols(list(ALPN))
    if info.asks_for_certificates:
        context.options |= ssl.OP_NO_TICKET
        context.verify_mode = ssl.CERT_REQUIRED
        _trust(context, info, ssl.Purpose.CLIENT_AUTH)
    return context


def client_context(info: TlsInfo, protocol: str = "http/1.1") -> ssl.SSLContext:
    """Return the context for connections to members, with HTTP/1.1 or ``h2``. Raises TlsError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    _prepare(context, info)
    context.hostname_checks_common_name = False  # as in Go since 1.15
    context.options |= ssl.OP_NO_RENEGOTIATION  # as in Go; the event loop would read the certificates
    if not info.empty:
        load_pair(context, *info.client_files)
    if info.self_signed:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    else:
        _trust(context, info, ssl.Purpose.SERVER_AUTH)
    context.set_alpn_protocols([protocol])
    return context


def check_pairs(info: TlsInfo) -> None:
    """Check that each certificate file has a key file. Raises TlsError."""
    if not info.key_file or not info.cert_file:
        raise TlsError(
            f"KeyFile and CertFile must both be present[key: {info.key_file}, cert: {info.cert_file}]"
        )
    if bool(info.client_cert_file) != bool(info.client_key_file):
        raise TlsError(
            "ClientKeyFile and ClientCertFile must both be present or both absent:"
            f" key: {info.client_key_file}, cert: {info.client_cert_file}]"
        )
    if info.allowed_cns and info.allowed_hostnames:
        raise TlsError(
            "AllowedCNs and AllowedHostnames are mutually exclusive"
            f" (cns={go_strings(info.allowed_cns)}, hostnames={go_strings(info.allowed_hostnames)})"
        )


def load_pair(context: ssl.SSLContext, cert_file: str, key_file: str) -> None:
    """Load a certificate and its key into a context. Raises TlsError."""
    certificate, key = read_file(cert_file), read_file(key_file)
    _check_kinds(certificate, key)
    try:
        x509.load_pem_x509_certificates(certificate)
    except ValueError:
        raise TlsError("x509: malformed certificate") from None
    try:
        context.load_cert_chain(cert_file, key_file, password=_no_password)
    except ssl.SSLError as error:
        raise TlsError(_PAIR_ERRORS.get(error.reason or "", "tls: failed to parse private key")) from None
    except OSError as error:  # removed since it was read
        raise TlsError(f"open {cert_file}: {_reason(error)}") from None
    except _EncryptedKeyError:
        raise TlsError("tls: failed to parse private key") from None


def readable_by_others(path: str) -> bool:
    """Return whether every user of this machine may read a file."""
    try:
        return bool(os.stat(path).st_mode & _READABLE_BY_OTHERS)
    except OSError:
        return False


def read_file(path: str) -> bytes:
    """Return a file's bytes. Raises TlsError in Go's words."""
    try:
        return regular_files.read_file(path)
    except OSError as error:
        verb = "read" if isinstance(error, IsADirectoryError) else "open"
        raise TlsError(f"{verb} {path}: {_reason(error)}") from None


def _check_kinds(certificate: bytes, key: bytes) -> None:
    """Check that one file contains a certificate and the other a key. Raises TlsError."""
    kinds = _PEM_KIND.findall(certificate)
    if b"CERTIFICATE" not in kinds:
        if not kinds:
            raise TlsError("tls: failed to find any PEM data in certificate input")
        if len(kinds) == 1 and kinds[0].endswith(b"PRIVATE KEY"):
            raise TlsError(
                "tls: failed to find certificate PEM data in certificate input, but did find a private key;"
                " PEM inputs may have been switched"
            )
        raise TlsError(
            'tls: failed to find "CERTIFICATE" PEM block in certificate input after skipping PEM blocks of'
            f" the following types: [{b' '.join(kinds).decode()}]"
        )
    kinds = _PEM_KIND.findall(key)
    if not any(kind.endswith(b"PRIVATE KEY") for kind in kinds):
        if not kinds:
            raise TlsError("tls: failed to find any PEM data in key input")
        if kinds == [b"CERTIFICATE"]:
            raise TlsError("tls: found a certificate rather than a key in the PEM for the private key")
        raise TlsError(
            'tls: failed to find PEM block with type ending in "PRIVATE KEY" in key input after skipping PEM'
            f" blocks of the following types: [{b' '.join(kinds).decode()}]"
        )


class _EncryptedKeyError(Exception):
    """The key needs a password, which a server cannot ask for."""


def _no_password() -> str:
    raise _EncryptedKeyError


_PAIR_ERRORS: Final = {
    "KEY_VALUES_MISMATCH": "tls: private key does not match public key",
    "KEY_TYPE_MISMATCH": "tls: private key type does not match public key type",
    "EE_KEY_TOO_SMALL": "tls: the certificate's key is too short",
    "CA_MD_TOO_WEAK": "tls: the certificate is signed with too weak an algorithm",
}


def _prepare(context: ssl.SSLContext, info: TlsInfo) -> None:
    check_cipher_suites(info.cipher_suites)
    check_versions(info.min_version, info.max_version, info.cipher_suites)
    context.verify_flags |= ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN
    set_versions(context, info.min_version, info.max_version)
    if info.cipher_suites:
        set_cipher_suites(context, info.cipher_suites)


def _trust(context: ssl.SSLContext, info: TlsInfo, purpose: ssl.Purpose) -> None:
    """Trust the authorities in the file, or the machine's own if no file is given."""
    if not info.trusted_ca_file:
        context.load_default_certs(purpose)
        return
    data = read_file(info.trusted_ca_file)
    if b"-----BEGIN" not in data:
        return  # Go's certificate pool is empty then, so no certificate is trusted
    try:
        authorities = x509.load_pem_x509_certificates(data)
    except ValueError:
        raise TlsError("x509: malformed certificate") from None
    context.load_verify_locations(cadata=b"".join(map(_der, authorities)))


def _der(certificate: "x509.Certificate") -> bytes:
    from cryptography.hazmat.primitives.serialization import Encoding  # loaded late, as in lazy_x509.py

    return certificate.public_bytes(Encoding.DER)


def _reason(error: OSError) -> str:
    text = error.strerror or str(error)
    return text[:1].lower() + text[1:]
