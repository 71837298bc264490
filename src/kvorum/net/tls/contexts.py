"""OpenSSL contexts from certificate files, with errors in the words of etcd and Go.

A context trusts every certificate in the authority file, root or not, as Go's certificate pools do.

Clients cannot resume TLS 1.3 sessions. A resumed session would admit a client without verifying its
certificate again, and etcd's clients keep their connections open anyway. In TLS 1.2, Python cannot switch
resumption off. But a session is valid only for the context that made it, and a new certificate or authority
file creates a new context. The client's certificates and the revocation list are checked again.
Clients with certificates get no tickets, because a ticket lacks the intermediate certificates.

Source: etcd ``client/pkg/transport/listener.go``, ``client/pkg/tlsutil``; Go ``crypto/tls.X509KeyPair``.
"""

import ssl
from typing import Any, Final, cast, final

from kvorum.net.tls.certificate import go_strings
from kvorum.net.tls.expiry.dates import CertificateExpiry, expiries_of_chain
from kvorum.net.tls.files import load_pair, machine_authorities, read_certificates, read_file
from kvorum.net.tls.info import TlsError, TlsInfo
from kvorum.net.tls.names import restrict
lazy from kvorum.net.tls.trust.chain_link import ChainLink
lazy from kvorum.net.tls.trust.chains import Authorities
lazy from kvorum.net.tls.trust.verification import ClientContext, verify_clients

ALPN: Final = ("h2", "http/1.1")
"""In order of preference, as in etcd. A load balancer offers both, and needs ``h2`` for gRPC."""


@final
class ServerContext(ssl.SSLContext):
    """A listener's context. ``names_users``: the common name of a client certificate may stand for a user."""

    names_users = False
    ends: list[CertificateExpiry]


def server_context(info: TlsInfo) -> ServerContext:
    """Return the context of a listener. Raises TlsError."""
    if not info.key_file or not info.cert_file:
        raise TlsError(
            f"KeyFile and CertFile must both be present[key: {info.key_file}, cert: {info.cert_file}]"
        )
    context = ServerContext(ssl.PROTOCOL_TLS_SERVER)
    context.names_users = info.client_cert_auth
    restrict(context, info)
    chain = load_pair(context, info.cert_file, info.key_file)
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_CIPHER_SERVER_PREFERENCE
    context.num_tickets = 0
    context.set_alpn_protocols(list(ALPN))
    if info.asks_for_certificates:
        context.options |= ssl.OP_NO_TICKET
        verify_clients(context, _authorities(context, info, ssl.Purpose.CLIENT_AUTH), info)
    context.ends = expiries_of_chain(chain, info.cert_file, info.trusted_ca_file)
    return context


def client_context(
    info: TlsInfo, protocol: str = "http/1.1", *, is_monitored: bool = False
) -> ssl.SSLContext:
    """Return the context for outgoing connections, with HTTP/1.1 or ``h2``. Raises TlsError.

    Only a context that ``is_monitored`` has `loaded_expiries`, for which the files are parsed once more.
    """
    context = (ssl.SSLContext if info.self_signed else ClientContext)(ssl.PROTOCOL_TLS_CLIENT)
    restrict(context, info)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # a ClientContext verifies by itself
    context.options |= ssl.OP_NO_RENEGOTIATION  # as in Go; the event loop would read the certificates
    chain = [] if info.empty else load_pair(context, *info.client_files)
    if isinstance(context, ClientContext):
        context.authorities, context.info = _authorities(context, info, ssl.Purpose.SERVER_AUTH), info
    elif info.trusted_ca_file and read_file(info.trusted_ca_file):  # it only completes the own chain
        _authorities(context, info, ssl.Purpose.SERVER_AUTH)
    context.set_alpn_protocols([protocol])
    if is_monitored:
        cast("Any", context).ends = expiries_of_chain(chain, info.client_files[0], info.trusted_ca_file)
    return context


def loaded_expiries(context: ssl.SSLContext) -> list[CertificateExpiry]:
    """Return the expiries of a context's chain and authorities, without a ``use``."""
    return getattr(context, "ends", [])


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


def _authorities(context: ssl.SSLContext, info: TlsInfo, purpose: ssl.Purpose) -> Authorities:
    """Return the authorities in the file, or without a file the machine's own, which prove no client.

    OpenSSL gets them too: a server's alerts depend on them, and it completes the own chain with them. A
    client's context gets no roots, because OpenSSL might send the wrong one of two with one name.
    """
    if not info.trusted_ca_file:
        return Authorities(machine_authorities(purpose) if purpose == ssl.Purpose.SERVER_AUTH else [])
    certificates = read_certificates(info.trusted_ca_file)
    with_roots = purpose == ssl.Purpose.CLIENT_AUTH
    given = [link.der for link in map(ChainLink, certificates) if with_roots or link.subject != link.issuer]
    try:
        if given:
            context.load_verify_locations(cadata=b"".join(given))
    except ssl.SSLError:
        raise TlsError(f"{info.trusted_ca_file}: x509: malformed certificate") from None
    return Authorities(certificates)
