"""Go's names of cipher suites and TLS versions, and OpenSSL's names for them.

Source: Go ``crypto/tls/cipher_suites.go``, etcd ``client/pkg/tlsutil``, RFC 5246 and the registries it names.
"""

import ssl
from collections.abc import Sequence
from typing import Final

from kvorum.base.golang import quote
from kvorum.net.tls.info import TlsError, TlsInfo

CIPHER_SUITES: Final = {
    "TLS_RSA_WITH_RC4_128_SHA": "RC4-SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA": "DES-CBC3-SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA": "AES128-SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA": "AES256-SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256": "AES128-SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256": "AES128-GCM-SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384": "AES256-GCM-SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA": "ECDHE-ECDSA-RC4-SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA": "ECDHE-ECDSA-AES128-SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA": "ECDHE-ECDSA-AES256-SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA": "ECDHE-RSA-RC4-SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA": "ECDHE-RSA-DES-CBC3-SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA": "ECDHE-RSA-AES128-SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA": "ECDHE-RSA-AES256-SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256": "ECDHE-ECDSA-AES128-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256": "ECDHE-RSA-AES128-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256": "ECDHE-RSA-AES128-GCM-SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256": "ECDHE-ECDSA-AES128-GCM-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384": "ECDHE-RSA-AES256-GCM-SHA384",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384": "ECDHE-ECDSA-AES256-GCM-SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-RSA-CHACHA20-POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-ECDSA-CHACHA20-POLY1305",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305": "ECDHE-RSA-CHACHA20-POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305": "ECDHE-ECDSA-CHACHA20-POLY1305",
    "TLS_AES_128_GCM_SHA256": "",
    "TLS_AES_256_GCM_SHA384": "",
    "TLS_CHACHA20_POLY1305_SHA256": "",
}
"""OpenSSL's name by Go's name. The suites of TLS 1.3 have none, because they cannot be chosen (as in Go)."""

_VERSIONS: Final = {"TLS1.2": ssl.TLSVersion.TLSv1_2, "TLS1.3": ssl.TLSVersion.TLSv1_3}


def check_cipher_suites(suites: Sequence[str]) -> None:
    """Check that Go knows the cipher suites. Raises TlsError."""
    for suite in suites:
        if suite not in CIPHER_SUITES:
            raise TlsError(f"unexpected TLS cipher suite {quote(suite)}")


def check_versions(lowest: str, highest: str, suites: Sequence[str]) -> None:
    """Check a range of versions. Raises TlsError.

    The names must be valid, and the range must not be empty. If cipher suites are given, the range must
    include TLS 1.2. Source: etcd 3.7 ``embed.Config.Validate``.
    """
    for name in (lowest, highest):
        if name and name not in _VERSIONS:
            raise TlsError(f"unexpected TLS version {quote(name)} (must be one of: TLS1.2, TLS1.3)")
    if highest and lowest > highest:
        raise TlsError(f"min version ({lowest}) is greater than max version ({highest})")
    if lowest == "TLS1.3" and suites:
        raise TlsError("cipher suites cannot be configured when only TLS1.3 is enabled")


def restrict(context: ssl.SSLContext, info: TlsInfo) -> None:
    """Limit a context to the versions and suites in ``info``. TLS 1.2 is the minimum. Raises TlsError."""
    check_cipher_suites(info.cipher_suites)
    check_versions(info.min_version, info.max_version, info.cipher_suites)
    context.minimum_version = _VERSIONS.get(info.min_version, ssl.TLSVersion.TLSv1_2)
    context.maximum_version = _VERSIONS.get(info.max_version, ssl.TLSVersion.MAXIMUM_SUPPORTED)
    if info.cipher_suites:
        set_cipher_suites(context, info.cipher_suites)


def set_cipher_suites(context: ssl.SSLContext, suites: Sequence[str]) -> None:
    """Allow only these suites of TLS 1.2. Raises TlsError if OpenSSL supports none of them.

    As in Go, the suites of TLS 1.3 are always allowed. If the list contains only those, TLS 1.2 is switched
    off.
    """
    wanted = [CIPHER_SUITES[suite] for suite in suites if CIPHER_SUITES[suite]]
    if not wanted:
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        return
    try:
        context.set_ciphers(":".join(wanted))
    except ssl.SSLError:
        raise TlsError(f"no TLS cipher suite of {', '.join(suites)} is supported by OpenSSL") from None
