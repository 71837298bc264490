"""Finds and reads certificates, keys and revocation lists, and writes files atomically."""

import os
import stat
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_der_private_key

from kvorum.net.tls.chain_link import ChainLink
from kvorum.net.tls.pem import blocks_of
from kvorum.runtime.system.file_sync import sync_file, sync_path
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.utl.cert.signing import PrivateKey

CERTIFICATE_SUFFIXES: Final = (".crt", ".cert", ".pem")


def find(path: Path, suffixes: Sequence[str]) -> list[Path]:
    """Return a file itself, or the files with these suffixes in a directory and its direct subdirectories."""
    if not path.is_dir():
        return [path]
    found: list[Path] = []
    for entry in sorted(path.iterdir()):
        if not entry.name.startswith(".") and entry.name != "lost+found":
            found += sorted(entry.iterdir()) if entry.is_dir() else [entry]
    return [file for file in found if file.suffix in suffixes and file.is_file()]


def read_certificates(paths: Sequence[Path]) -> dict[Path, list[ChainLink]]:
    """Return the certificates in files and directories. Raises CtlError if a path has no certificate."""
    found = {}
    for path in paths:
        files = {file: chain for file in find(path, CERTIFICATE_SUFFIXES) if (chain := read_chain(file))}
        if not files:
            raise CtlError(EXIT_ERROR, f"found no certificate in {path.absolute()}")
        found.update(files)
    return found


def read_chain(path: Path) -> list[ChainLink]:
    """Return the certificates in a PEM file, which may hold only a key. Raises CtlError if it is damaged."""
    data = path.read_bytes()
    blocks = blocks_of(data)
    try:
        chain = [ChainLink(block.der) for block in blocks if block.kind == "CERTIFICATE"]
        if not blocks or len(chain) < data.splitlines().count(b"-----BEGIN CERTIFICATE-----"):
            raise ValueError("it is damaged, or not in PEM format")
        for certificate in chain:
            if certificate.malformed:
                raise ValueError(certificate.malformed)
            certificate.parsed.subject.rfc4514_string()
    except ValueError as error:
        raise CtlError(EXIT_ERROR, f"cannot read {path}: {error}") from None
    return chain


def read_keys(path: Path) -> Iterator[PrivateKey]:
    """Yield the unencrypted private keys in a file or directory."""
    for file in find(path, (".key", ".pem")):
        for block in blocks_of(file.read_bytes()):
            with suppress(ValueError, TypeError, UnsupportedAlgorithm):
                if isinstance(key := load_der_private_key(block.der, None), PrivateKey):
                    yield key


def read_revocation_lists(path: Path) -> Iterator[x509.CertificateRevocationList]:
    """Yield the revocation lists in a file or directory. Raises CtlError for a damaged list."""
    for file in find(path, (".crl", ".pem")):
        data = file.read_bytes()
        lists = [block.der for block in blocks_of(data) if block.kind == "X509 CRL"]
        try:
            yield from map(x509.load_der_x509_crl, lists or ([data] if file.suffix == ".crl" else []))
        except (ValueError, x509.InvalidVersion) as error:
            raise CtlError(EXIT_ERROR, f"cannot read {file}: {error}") from None


def create_file(path: Path, data: bytes, mode: int) -> None:
    """Write a new file. Raises FileExistsError instead of overwriting, even if two commands run at once."""
    with _temporary_file(path, data) as (descriptor, name):
        os.fchmod(descriptor, mode)
        sync_file(descriptor)
        os.link(name, path)


def replace_file(path: Path, data: bytes) -> None:
    """Replace a file, or the target of a link, and keep its owner, mode and access control list."""
    path = path.resolve()
    before = path.stat()
    with _temporary_file(path, data) as (descriptor, name):
        os.fchown(descriptor, before.st_uid, before.st_gid)
        os.fchmod(descriptor, stat.S_IMODE(before.st_mode))
        if sys.platform == "linux":
            for attribute in ("system.posix_acl_access", "security.selinux"):
                with suppress(OSError):  # most files lack them
                    os.setxattr(descriptor, attribute, os.getxattr(path, attribute))
        sync_file(descriptor)
        os.replace(name, path)


@contextmanager
def _temporary_file(path: Path, data: bytes) -> Iterator[tuple[int, str]]:
    descriptor, name = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.", suffix=".tmp")
    try:
        with open(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            yield descriptor, name
    except OSError as error:
        raise OSError(error.errno, error.strerror, str(path)) from None
    finally:
        Path(name).unlink(missing_ok=True)
    sync_path(str(path.parent))
