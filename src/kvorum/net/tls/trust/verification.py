"""Makes contexts of Python's ``ssl`` verify their peers with ``chains.py``, in place of OpenSSL's rules.

``do_handshake`` succeeds only after ``chains.py`` has accepted the peer's certificates, also in a resumed
session. OpenSSL checks that the peer has the certificate's key. No code of this module runs after the
handshake.

A client switches OpenSSL's verification off. A server cannot do that and still ask for a certificate, and
Python has no verify callback. So a server reads the client's Certificate message in the message callback,
before OpenSSL handles it. If the chain is good, the session gets a context that trusts this certificate.
That callback is private in Python. Without it, a client would have to satisfy both sets of rules.
"""

import _ssl
import logging
import ssl
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final, cast, final

from kvorum.base.host_port import split_host_port
from kvorum.net.tls.certificate_policy import check_names
from kvorum.net.tls.info import TlsInfo
from kvorum.net.tls.pem import Block, as_file, text_of
from kvorum.net.tls.trust.chain_link import EXPIRED
from kvorum.net.tls.trust.chains import WRONG_USAGE, Authorities

_HANDSHAKE: Final = 22
_SERVER_HELLO: Final = 2
_CERTIFICATE: Final = 11
_SESSION_ID_AT: Final = 38
"""In a ServerHello. The cipher suite follows. Its first byte is 0 only if it has no ECDHE."""
_BAD_CERTIFICATE_ALERT: Final = b"\x15\x03\x03\x00\x02\x02\x2a"
_NO_COMPRESSED_CERTIFICATES: Final = 1 << 34
"""``SSL_OP_NO_RX_CERTIFICATE_COMPRESSION`` of OpenSSL 3.2."""
_TRUSTED_AS_CLIENT: Final = bytes.fromhex("300c300a06082b06010505070302")
"""What ``openssl x509 -addtrust clientAuth`` appends. OpenSSL then ignores the key usage, as Go does."""
_REJECTED_AS_CLIENT: Final = bytes.fromhex("300ca00a06082b06010505070302")
"""The same for ``-addreject clientAuth``. OpenSSL then sends the alert "bad certificate", as Go does."""
_CACHED_CONTEXTS: Final = 64


class _ClientSession(ssl.SSLObject):
    """A client's session on buffers in memory, as event loops use it."""

    names: tuple[str, ...]
    outgoing: ssl.MemoryBIO
    _is_verified = False

    def do_handshake(self) -> None:
        try:
            super().do_handshake()
        except ssl.SSLWantReadError:
            if self.get_unverified_chain():
                self._verify()
            raise
        self._verify()

    def _verify(self) -> None:
        if self._is_verified:
            return
        context, shown = cast("ClientContext", self.context), self.get_unverified_chain()
        try:
            context.authorities.verify_server(shown, self.names)
            check_names(context.info, shown[0])
        except ssl.SSLError:
            self.outgoing.read()  # this server does not get the client's certificate
            self.outgoing.write(_BAD_CERTIFICATE_ALERT)
            raise
        self._is_verified = True


class _ClientSocket(ssl.SSLSocket):
    """A client's session on a blocking socket."""

    def do_handshake(self, block: bool = False) -> None:
        super().do_handshake(block)
        authorities = cast("ClientContext", self.context).authorities
        authorities.verify_server(self.get_unverified_chain(), [self.server_hostname or ""])


@final
class ClientContext(ssl.SSLContext):
    """A context that verifies servers with ``authorities``, whatever its ``verify_mode`` says."""

    sslobject_class = _ClientSession
    sslsocket_class = _ClientSocket
    authorities: Authorities
    info: TlsInfo
    """It has the allowed names."""

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        """Return a session. ``server_hostname`` is a host, with or without a port, or ``/`` and a file name.

        The latter is a Unix socket. Its certificate has the file's name, as in etcd, or ``localhost``.
        """
        given = server_hostname.decode() if isinstance(server_hostname, bytes) else server_hostname or ""
        name = given.removeprefix("/")
        with suppress(ValueError):
            name = split_host_port(name)[0]
        names = (name, "localhost") if given.startswith("/") else (name.encode("idna").decode(),)
        announced = names[-1].removesuffix(".") or None
        made = cast("_ClientSession", super().wrap_bio(incoming, outgoing, server_side, announced, session))
        made.names, made.outgoing = names, outgoing
        return made


class _ServerSession(ssl.SSLObject):
    """A session of a server that asks for certificates."""

    _authorities: Authorities | None = None
    _accepted: list[bytes] | None = None
    _refusal = ""
    _name_refusal: ssl.SSLError | None = None
    _needs_own_key = False

    def do_handshake(self) -> None:
        self._authorities = authorities = self._authorities or cast("Any", self.context).authorities
        try:
            super().do_handshake()
        except ssl.SSLCertVerificationError as error:
            if self._name_refusal is not None:
                try:
                    raise self._name_refusal from None
                finally:
                    self._name_refusal = None  # a cycle: its traceback refers to this session
            error.verify_message = self._refusal or error.verify_message
            raise
        if (shown := self.get_unverified_chain()) != self._accepted:
            authorities.verify_client(shown)
        self._accepted = None
        self.context = _trusting_only()  # it has no callback, which would run for each record

    def on_message(self, direction: str, version: int, content: int, kind: int, message: bytes) -> None:
        """Verify a client's Certificate message, and choose a context with which OpenSSL agrees."""
        if content != _HANDSHAKE:
            return
        if kind == _SERVER_HELLO and direction == "write":
            self._needs_own_key = message[_SESSION_ID_AT + 1 + message[_SESSION_ID_AT]] == 0
        if kind != _CERTIFICATE or direction != "read" or self._authorities is None:
            return
        shown = _certificates_in(message, is_tls_1_3=version == ssl.TLSVersion.TLSv1_3)
        try:
            chain = [link.der for link in self._authorities.verify_client(shown)]
        except ssl.SSLCertVerificationError as error:
            self._refusal = error.verify_message
            if not self._refusal.startswith((EXPIRED, WRONG_USAGE)):  # OpenSSL has exact alerts for these
                self.context = _trusting_only()
            return
        try:
            check_names(cast("Any", self.context).info, chain[0])
        except ssl.SSLError as error:
            self._name_refusal = error
            with suppress(OSError):  # then the connection is refused after its handshake
                self.context = _trusting_only(chain[0], trust=_REJECTED_AS_CLIENT)
            return
        self._accepted = shown
        if self._needs_own_key:
            return  # a key exchange with RSA still needs the private key in the listener's context
        # OpenSSL would follow a needless certificate of the client, unless it trusts the issuer.
        trusted = chain[:1] if set(shown) <= set(chain) else chain[:2]
        with suppress(OSError):
            self.context = _trusting_only(*trusted)


def verify_clients(context: Any, authorities: Authorities, info: TlsInfo) -> None:
    """Let a server's context require certificates of these authorities, with the names that ``info`` allows.

    This holds for the sessions of ``wrap_bio``.
    """
    context.authorities, context.info = authorities, info
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN
    context.sslobject_class = _ServerSession
    try:  # the property in ``ssl`` would make three enums in each of some 25 calls
        cast("Any", _ssl)._SSLContext._msg_callback.__set__(context, _ServerSession.on_message)
    except AttributeError:
        logging.getLogger("kvorum.net").warning(
            "this Python lacks SSLContext._msg_callback, so some client certificates that etcd accepts "
            "are refused; use a version of Python that Kvorum supports"
        )
    if ssl.OPENSSL_VERSION_INFO >= (3, 2):
        context.options |= _NO_COMPRESSED_CERTIFICATES


@lru_cache(_CACHED_CONTEXTS)
def _trusting_only(*certificates: bytes, trust: bytes = _TRUSTED_AS_CLIENT) -> ssl.SSLContext:
    """Return a context for the rest of a server's handshake. The session keeps its options and its cache."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode = ssl.CERT_REQUIRED
    if certificates:
        blocks = [Block("TRUSTED CERTIFICATE", der + trust) for der in certificates]
        with as_file(text_of(blocks)) as path:
            context.load_verify_locations(path)
    return context


def _certificates_in(message: bytes, *, is_tls_1_3: bool) -> list[bytes]:
    """Return the certificates of a Certificate message (RFC 8446 section 4.4.2). OpenSSL checks its form."""
    found, at = [], 8 if is_tls_1_3 else 7
    while size := int.from_bytes(message[at : at + 3], "big"):
        found.append(message[at + 3 : at + 3 + size])
        at += 3 + size
        if is_tls_1_3:
            at += 2 + int.from_bytes(message[at : at + 2], "big")  # the extensions
    return found
