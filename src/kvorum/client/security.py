"""TLS for clients."""

import logging
import os
import re
import ssl
import sys
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, NamedTuple, cast, final

from kvorum.client.address import Address
from kvorum.client.hidden import hidden
lazy from kvorum.net.tls.contexts import client_context
lazy from kvorum.net.tls.info import TlsError, TlsInfo
lazy from kvorum.runtime.system.changing_files import FileSource

_LOGGER: Final = logging.getLogger(__name__)
_CONTENTS: Final = re.compile(r"-----BEGIN|PRIVATE KEY-|\n.|\0|^(LS0t|M[CHI])[A-Za-z0-9+/=]{60,}$")
"""Tells PEM, DER, or either in Base64, from the name of a file."""


@final
class Tls(NamedTuple):
    """The certificates of a client. All are names of PEM files, and are read again when they have changed."""

    ca: str | os.PathLike[str] = ""
    """The CA certificates that the client trusts. Empty means those of this machine."""
    cert: str | os.PathLike[str] = ""
    """The client's own certificate, if the members ask for one."""
    key: str | os.PathLike[str] = ""
    """The key of ``cert``. Empty means that ``cert`` contains it."""
    server_name: str = ""
    """The name that the members' certificates must have. Empty means the host of the endpoint."""
    verify: bool = True
    """Whether to check the members' certificates. Without that, another server can pose as a member."""

    def __repr__(self) -> str:
        fields = (f"{name}={item!r}" for name, item in zip(self._fields, hidden_tls(self), strict=True))
        return f"Tls({', '.join(fields)})"


def hidden_tls[T](tls: T) -> T:
    """Hide the fields that have the contents of a file in place of its name, since that may be a key."""
    if isinstance(tls, Tls) and any(map(_is_contents, tls)):
        return cast("T", Tls._make(hidden(_text(one)) if _is_contents(one) else one for one in tls))
    return tls


def _text(field: object) -> str:
    return field.decode("latin-1") if isinstance(field, bytes | bytearray) else str(field)


def _is_contents(field: object) -> bool:
    return _CONTENTS.search(_text(field)) is not None


def _refuse_contents(tls: Tls) -> None:
    """Raise ValueError before the error of a missing file can repeat a private key as its name."""
    if any(map(_is_contents, tls)):
        raise ValueError('certificates and keys are names of files, as in key="app.key", not their contents')


def context_of(tls: Tls | None, addresses: Sequence[Address]) -> ssl.SSLContext | None:
    """Return the context for a client's connections, or None if no endpoint uses TLS.

    Endpoints without a scheme use TLS if there are certificates.

    Raises:
        OSError: A file cannot be read, or is not a certificate.
    """
    if tls is None and not any(address.secured for address in addresses):
        return None
    return context_for(tls or Tls(), "h2")


def context_for(tls: Tls, protocol: str) -> ssl.SSLContext:
    """Return a context for ``h2`` or ``http/1.1`` that checks names and chains as members do.

    Raises:
        OSError: A file cannot be read, or is not a certificate.
    """
    _refuse_contents(tls)
    ca, cert, key = (os.fspath(name or "") for name in (tls.ca, tls.cert, tls.key))
    info = TlsInfo(cert, cert and (key or cert), trusted_ca_file=ca, self_signed=not tls.verify)
    try:
        context = client_context(info, protocol)
    except TlsError as error:
        raise error.__cause__ or ssl.SSLError(ssl.SSL_ERROR_SSL, str(error)) from None
    if (key_log := os.environ.get("SSLKEYLOGFILE")) and not sys.flags.ignore_environment:
        context.keylog_filename = key_log  # as in ssl.create_default_context
    return context


def server_name_of(address: Address, context: ssl.SSLContext) -> str:
    """Return the ``server_hostname`` for an endpoint. Only our own contexts know the form for a socket."""
    if address.path and hasattr(context, "authorities"):
        return f"/{os.path.basename(address.path)}"
    return address.host or "localhost"


def latest_context(tls: Tls, addresses: Sequence[Address]) -> Callable[[], Awaitable[ssl.SSLContext | None]]:
    """Return a function that gives each new connection its context, with the newest certificates.

    Raises:
        OSError: A file cannot be read, or is not a certificate.
    """
    _refuse_contents(tls)
    files = [os.path.abspath(name) if name else "" for name in (tls.ca, tls.cert, tls.key)]  # before a chdir
    tls = tls._replace(ca=files[0], cert=files[1], key=files[2])
    return FileSource(files, partial(context_of, tls, addresses), _warn).fresh


def check_tls(tls: Tls, addresses: Sequence[Address]) -> None:
    """Raise an error for settings that would be ignored, as etcdctl and so the tools do."""
    if not isinstance(tls, Tls):
        raise TypeError("tls must be a kvorum.client.Tls; an https endpoint needs none")
    if not isinstance(tls.ca, str | bytes | os.PathLike):
        raise TypeError('ca is a file, as in Tls(ca="ca.crt"). Leave it out to trust the CAs of this machine')
    if tls.verify not in (True, False):
        raise TypeError('verify is True or False. Pass a file of CA certificates as ca="ca.crt"')
    if (tls.ca or tls.cert) and all(address.secured is False for address in addresses):
        raise ValueError("calls would not be encrypted. Use https:// or unixs:// endpoints, or leave out tls")
    if tls.key and not tls.cert:
        raise ValueError('a key is useless without a cert. Write Tls(cert="app.crt", key="app.key")')


def _warn(error: Exception) -> None:
    _LOGGER.warning("the client cannot read its new certificates, and uses the former ones: %s", error)


def trusting(ca: str = "") -> ssl.SSLContext:
    """Return a context for HTTP/1.1 that trusts the CAs in a file, or those of this machine."""
    return context_for(Tls(ca), "http/1.1")
