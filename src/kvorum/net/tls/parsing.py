"""Parses certificates with ``cryptography``.

All modules that a start without TLS loads import that package lazily, which makes the start a fifth shorter.
"""

import re
import warnings
from typing import Final

lazy from cryptography import x509

from kvorum.net.tls.der import strict_copy

CACHED_CERTIFICATES: Final = 64
"""Parsed certificates that are kept, because a client's connections all show the same. No verdict is kept."""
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
