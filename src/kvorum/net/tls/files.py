"""Reads certificates, keys and authorities. An error names the file, then the cause in the words of Go.

Source: etcd ``client/pkg/tlsutil``; Go ``crypto/tls.X509KeyPair``.
"""

import os
import re
import ssl
from contextlib import AbstractContextManager, nullcontext, suppress
from datetime import UTC, datetime
from typing import Final

from kvorum.net.tls.info import TlsError
from kvorum.net.tls.parsing import load_certificate
from kvorum.net.tls.pem import Block, as_file, blocks_of, damage_of, text_of
from kvorum.runtime.system import regular_files
lazy from kvorum.net.tls.trust.chain_link import ChainLink

_READABLE_BY_OTHERS: Final = 0o004
_LONGER_KEY: Final = "is too short; issue it again with an RSA key of at least 2048 bits, or an ECDSA key"
_CERTIFICATE_ERRORS: Final = {
    "EE_KEY_TOO_SMALL": f"tls: the certificate's key {_LONGER_KEY}",
    "CA_KEY_TOO_SMALL": f"tls: the key of a CA certificate {_LONGER_KEY}",
    "CA_MD_TOO_WEAK": "tls: the certificate is signed with too weak an algorithm; sign it with SHA-256",
}
_KEY_ERRORS: Final = {
    "KEY_VALUES_MISMATCH": "tls: private key does not match public key",
    "KEY_TYPE_MISMATCH": "tls: private key type does not match public key type",
    "NO_CERTIFICATE_ASSIGNED": "tls: private key type does not match public key type",
}


def read_file(path: str) -> bytes:
    """Return a file's bytes. Raises TlsError in Go's words, with the OSError as its cause."""
    try:
        return regular_files.read_file(path)
    except OSError as error:
        verb = "read" if isinstance(error, IsADirectoryError) else "open"
        text = error.strerror or str(error)
        raise TlsError(f"{verb} {path}: {text[:1].lower()}{text[1:]}") from error


def readable_by_others(path: str) -> bool:
    """Return whether every user of this machine may read a file."""
    try:
        return bool(os.stat(path).st_mode & _READABLE_BY_OTHERS)
    except OSError:
        return False


def check_whole(path: str, data: bytes) -> None:
    """Raise TlsError if a file is empty or damaged. Go would use the rest, and fail at each handshake."""
    if damage := damage_of(data):
        raise TlsError(f"{path}: {damage}")


def read_certificates(path: str) -> list[bytes]:
    """Return the certificates of a file as DER. Raises TlsError unless it has some, and all are whole."""
    data = read_file(path)
    check_whole(path, data)
    found = _certificates(path, blocks_of(data))
    if not found:
        raise TlsError(f"{path}: the file has no certificate in the PEM format")
    return [block.der for block in found]


def unusable_certificates(path: str) -> dict[int, str]:
    """Return why certificates of a file cannot be in any chain, by their numbers from 1. Raises TlsError."""
    reasons = (ChainLink(der).refusal(datetime.now(UTC)) for der in read_certificates(path))
    return {number: reason for number, reason in enumerate(reasons, 1) if reason}


def machine_authorities(purpose: ssl.Purpose) -> list[bytes]:
    """Return the authorities of this machine as DER. ``SSL_CERT_FILE`` and ``SSL_CERT_DIR`` replace them."""
    found = []
    if os.name == "nt":
        found = ssl.create_default_context(purpose).get_ca_certs(binary_form=True)
    default = ssl.get_default_verify_paths()
    paths = [default.cafile] if default.cafile else []
    for folder in os.environ.get(default.openssl_capath_env, default.openssl_capath).split(os.pathsep):
        with suppress(OSError):
            names = (name for name in os.listdir(folder) if re.fullmatch(r"[0-9a-f]{8}\.\d+", name))
            paths += [os.path.join(folder, name) for name in names]  # the files that OpenSSL would read
    for path in paths:
        with suppress(TlsError):
            found += [block.der for block in blocks_of(read_file(path)) if block.kind == "CERTIFICATE"]
    return found


def load_pair(context: ssl.SSLContext, cert_file: str, key_file: str) -> list[bytes]:
    """Load a chain and its key, which may be in one file, and return the chain as DER. Raises TlsError."""
    data = {path: read_file(path) for path in dict.fromkeys((cert_file, key_file))}
    cert_blocks, key_blocks = blocks_of(data[cert_file]), blocks_of(data[key_file])
    certificates = _certificates(cert_file, cert_blocks)
    if not certificates:
        raise TlsError(f"{cert_file}: {_no_certificate([block.kind for block in cert_blocks])}")
    key = next((block for block in key_blocks if block.kind.endswith("PRIVATE KEY")), None)
    if key is None:
        raise TlsError(f"{key_file}: {_no_key([block.kind for block in key_blocks])}")
    if key.kind.startswith("ENCRYPTED"):
        remedy = "store it without a passphrase (openssl pkey)"
        raise TlsError(f"{key_file}: the key is encrypted; {remedy}")
    check_whole(cert_file, data[cert_file])
    try:
        with (
            _clean(cert_file, data[cert_file], certificates) as cert_path,
            _clean(key_file, data[key_file], [key]) as key_path,
        ):
            context.load_cert_chain(cert_path, key_path, password="")  # without one, OpenSSL may ask for it
    except ssl.SSLError as error:
        if error.reason in _CERTIFICATE_ERRORS:
            raise TlsError(f"{cert_file}: {_CERTIFICATE_ERRORS[error.reason]}") from None
        cause = _KEY_ERRORS.get(error.reason, "tls: failed to parse private key")
        raise TlsError(f"{key_file}: {cause}") from None
    except OSError as error:  # removed since it was read, or there is no place for a copy
        raise TlsError(f"{cert_file}, {key_file}: {error.strerror}") from None
    return [block.der for block in certificates]


def _clean(path: str, data: bytes, blocks: list[Block]) -> AbstractContextManager[str]:
    """Return a file from which OpenSSL reads these blocks: the given one if it is clean, or else a copy."""
    if os.path.isfile(path) and data.replace(b"\r\n", b"\n") == text_of(blocks_of(data)):
        return nullcontext(path)
    return as_file(text_of(blocks))


def _certificates(path: str, blocks: list[Block]) -> list[Block]:
    found = [block for block in blocks if block.kind in ("CERTIFICATE", "X509 CERTIFICATE")]
    for number, block in enumerate(found, 1):
        try:
            load_certificate(block.der)
        except ValueError as error:
            raise TlsError(f"{path}: x509: malformed certificate (number {number}): {error}") from None
    return found


def _no_certificate(kinds: list[str]) -> str:
    if not kinds:
        return "tls: failed to find any PEM data in certificate input"
    if len(kinds) == 1 and kinds[0].endswith("PRIVATE KEY"):
        return (
            "tls: failed to find certificate PEM data in certificate input, but did find a private key;"
            " PEM inputs may have been switched"
        )
    return (
        'tls: failed to find "CERTIFICATE" PEM block in certificate input after skipping PEM blocks of'
        f" the following types: [{' '.join(kinds)}]"
    )


def _no_key(kinds: list[str]) -> str:
    if not kinds:
        return "tls: failed to find any PEM data in key input"
    if kinds == ["CERTIFICATE"]:
        return "tls: found a certificate rather than a key in the PEM for the private key"
    return (
        'tls: failed to find PEM block with type ending in "PRIVATE KEY" in key input after skipping PEM'
        f" blocks of the following types: [{' '.join(kinds)}]"
    )
