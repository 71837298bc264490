"""Imports ``cryptography`` only for the first certificate. A start without TLS is a fifth shorter."""

import importlib
import re
import warnings
from typing import TYPE_CHECKING, Any, Final, final

from kvorum.net.tls.der import strict_copy

if TYPE_CHECKING:
    from cryptography import x509 as x509
else:

    @final
    class _LazyModule:
        """Loads the module when one of its names is used."""

        def __getattr__(self, name: str) -> Any:
            return getattr(importlib.import_module("cryptography.x509"), name)

    x509 = _LazyModule()

_THIS_PACKAGE: Final = re.compile(r"kvorum\.net\.tls\.")


def load_certificate(der: bytes) -> x509.Certificate:
    """Parse a certificate. Raises ValueError.

    ``cryptography`` warns about certificates that Go accepts, such as one with the serial number 0. Warnings
    that name this package are switched off, because ``catch_warnings`` does not work with threads.
    """
    if not warnings.filters or warnings.filters[0][3] != _THIS_PACKAGE:
        warnings.filterwarnings("ignore", category=UserWarning, module=_THIS_PACKAGE.pattern)
    try:
        return x509.load_der_x509_certificate(strict_copy(der))
    except x509.InvalidVersion as error:
        raise ValueError(str(error)) from None
