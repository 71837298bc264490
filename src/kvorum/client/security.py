"""TLS for clients."""

import logging
import os
import ssl
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, NamedTuple, NoReturn, final

from kvorum.changing_files import FileSource
from kvorum.client.address import Address

_LOGGER: Final = logging.getLogger(__name__)


@final
class Tls(NamedTuple):
    """The certificates of a client. All are names of PEM files, and are read again when they have changed."""

    ca: str = ""
    """The authorities that the client trusts. Empty means those of this machine."""
    cert: str = ""
    """The client's own certificate, if the members ask for one."""
    key: str = ""
    """The key of ``cert``. Empty means that ``cert`` contains it."""
    server_name: str = ""
    """The name that the members' certificates must have. Empty means the host of the endpoint."""
    verify: bool = True
    """Whether to check the members' certificates. Without that, another server can pose as a member."""


def context_of(tls: Tls | None, addresses: Sequence[Address]) -> ssl.SSLContext | None:
    """Return the context for a client's connections, or None if no endpoint uses TLS.

    Endpoints without a scheme use TLS if there are certificates.

    Raises:
        OSError: A file cannot be read, or is no certificate.
    """
    if tls is None and not any(address.secured for address in addresses):
        return None
    tls = tls or Tls()
    for name in filter(None, (tls.ca, tls.cert, tls.key)):
        if not os.access(name, os.R_OK):
            open(name, "rb").close()  # raises an error that names the file, which OpenSSL does not
    context = trusting(tls.ca)
    if not tls.verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    if tls.cert:
        context.load_cert_chain(tls.cert, tls.key or None, partial(_refuse_passphrase, tls.key or tls.cert))
    context.set_alpn_protocols(["h2"])
    return context


def _refuse_passphrase(name: str) -> NoReturn:
    """Raise an error for an encrypted key. OpenSSL would ask for the passphrase on the terminal."""
    raise OSError(f"{name}: the key is encrypted; store it without a passphrase (openssl pkey)")


def latest_context(tls: Tls, addresses: Sequence[Address]) -> Callable[[], Awaitable[ssl.SSLContext | None]]:
    """Return a function that gives each new connection its context, with the newest certificates.

    Raises:
        OSError: A file cannot be read, or is no certificate.
    """
    files = [name and os.path.abspath(name) for name in (tls.ca, tls.cert, tls.key)]  # before any chdir
    tls = tls._replace(ca=files[0], cert=files[1], key=files[2])
    return FileSource(files, partial(context_of, tls, addresses), _warn).fresh


def _warn(error: Exception) -> None:
    _LOGGER.warning("the client cannot read its new certificates, and uses the former ones: %s", error)


def trusting(ca: str = "") -> ssl.SSLContext:
    """Return a client's context that trusts the authorities in a file, or those of this machine.

    Python 3.13 began to refuse certificates without a key identifier of their authority. Clients written in
    Go accept them, and many clusters have such certificates. Also as in Go, an authority need not be a root,
    and a common name is no host name.
    """
    context = ssl.create_default_context(cafile=ca or None)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.verify_flags |= ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN
    context.hostname_checks_common_name = False
    context.options |= ssl.OP_NO_RENEGOTIATION
    return context
