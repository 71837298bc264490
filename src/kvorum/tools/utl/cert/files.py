"""Finds and reads certificates, keys and revocation lists, and writes files atomically."""

import json
import os
import re
import stat
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_der_private_key

from kvorum.base.presence import is_dir, is_file
from kvorum.net.tls.pem import Block, blocks_of
from kvorum.net.tls.trust.chain_link import ChainLink
from kvorum.runtime.system.file_sync import sync_file, sync_path
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.utl.cert.signing import PrivateKey

CERTIFICATE_SUFFIXES: Final = (".crt", ".cert", ".pem")
_SEARCHED_SUFFIXES: Final = (*CERTIFICATE_SUFFIXES, ".cer")
_CA_FILE: Final = re.compile(r"(.+-)?ca\.(crt|key)")
_KINDS: Final = ("CERTIFICATE", "X509 CERTIFICATE")
_CERTIFICATE: Final = re.compile(
    r"-----BEGIN ((?:X509 )?CERTIFICATE)-----(\s*)[^-]*-----END \1-----", re.ASCII
)
_SEARCHED_BYTES: Final = 1024 * 1024
"""How much is read of a file whose name does not tell its content. The public CAs together take a quarter."""

_STDIN: Final = ("-", "/dev/stdin")


def is_pipe(path: Path) -> bool:
    return str(path) in _STDIN or path.is_fifo()


@cache
def read_pipe(path: Path) -> bytes:
    """Return the content of a pipe. It is kept, because a command looks for certificates, keys and lists."""
    return sys.stdin.buffer.read() if str(path) in _STDIN else path.read_bytes()


def find(path: Path, suffixes: Sequence[str] = ()) -> list[Path]:
    """Return a file itself, or the files in a directory and its direct subdirectories, by any suffixes."""
    if is_pipe(path) or not is_dir(path):
        return [path]
    found: list[Path] = []
    for entry in sorted(path.iterdir()):
        if not entry.name.startswith(".") and entry.name != "lost+found":
            found += sorted(entry.iterdir()) if is_dir(entry) else [entry]
    # Any other pipe may belong to another program, and have no writer.
    found = [one for one in found if is_file(one) or (_CA_FILE.fullmatch(one.name) and is_pipe(one))]
    return [file for file in found if not suffixes or file.suffix.lower() in suffixes]


def _content(path: Path, expected: Sequence[str] = ()) -> bytes:
    """Read a file. Unless it has an expected suffix, it may be large or unreadable."""
    if is_pipe(path):
        return read_pipe(path)
    if path.suffix.lower() in expected:
        return path.read_bytes()
    with suppress(OSError), path.open("rb") as file:
        return file.read(_SEARCHED_BYTES)
    return b""


def is_incidental(file: Path, named: Sequence[Path]) -> bool:
    """Return whether a file was found by a rare suffix, such as ``.cer`` or ``.CRT``.

    Such files often belong to other programs, so a problem with one does not stop a command.
    """
    return file.suffix not in CERTIFICATE_SUFFIXES and file not in named


def _read_error(file: Path) -> str:
    try:
        read_chain(file)
    except (CtlError, OSError) as error:
        return str(error)
    return ""


def _certificate_files(path: Path) -> list[Path]:
    found = find(path, _SEARCHED_SUFFIXES)
    return [file for file in found if not (is_incidental(file, [path]) and _read_error(file))]


def report_other_files(paths: Sequence[Path]) -> None:
    """Name the files with certificates that are left out, which may be backups or configuration files."""
    used = {file.resolve() for path in paths for file in _certificate_files(path)}
    for file in (file for path in paths if is_dir(path) for file in find(path) if ".until-" not in file.name):
        kinds = {block.kind for block in blocks_of(_content(file))}
        if file.suffix.lower() in _SEARCHED_SUFFIXES and file.resolve() not in used:
            print(f"skipped {file}: {_read_error(file)}", file=sys.stderr)
        elif kinds.intersection(_KINDS):
            if file.resolve() not in used:
                print(f"skipped {file}: its suffix is unknown; give its path to include it", file=sys.stderr)
        elif "TRUSTED CERTIFICATE" in kinds or file.suffix.lower() in (".cer", ".der", ".p12", ".pfx"):
            print(f"skipped {file}: it has no PEM block of the type CERTIFICATE", file=sys.stderr)


def read_certificates(paths: Sequence[Path]) -> dict[Path, list[ChainLink]]:
    """Return the certificates in files and directories. Raises CtlError if a path has no certificate."""
    found = {}
    for path in paths:
        if not (files := certificates_in(path)):
            raise CtlError(EXIT_ERROR, f"found no certificate in {path.absolute()}")
        found.update(files)
    return found


def certificates_in(path: Path) -> dict[Path, list[ChainLink]]:
    return {file: chain for file in _certificate_files(path) if (chain := read_chain(file))}


def read_chain(path: Path) -> list[ChainLink]:
    """Return the certificates in a PEM file, which may hold only a key. Raises CtlError if it is damaged.

    As in a member, a malformed root does not spoil a bundle, unless another certificate in it needs it.
    """
    data = read_pipe(path) if is_pipe(path) else path.read_bytes()
    blocks = blocks_of(data)
    try:
        chain = [ChainLink(block.der) for block in blocks if block.kind in _KINDS]
        if not blocks or len(chain) < data.splitlines().count(b"-----BEGIN CERTIFICATE-----"):
            raise ValueError("it is damaged, or not in PEM format")
        usable = [certificate for certificate in chain if not certificate.malformed]
        needed = {certificate.issuer for certificate in usable}
        for one in chain:
            if one.malformed and (not usable or one.subject != one.issuer or one.subject in needed):
                raise ValueError(one.malformed)
    except ValueError as error:
        raise CtlError(EXIT_ERROR, f"cannot read {path}: {error}") from None
    return usable


def read_keys(path: Path) -> Iterator[PrivateKey]:
    for file in find(path):
        yield from keys_in(file).values()


def keys_in(file: Path) -> dict[bytes, PrivateKey]:
    """Return the unencrypted private keys in a file, by their DER."""
    found = {}
    for block in blocks_of(_content(file, (".key", ".pem"))):
        with suppress(ValueError, TypeError, UnsupportedAlgorithm):
            if isinstance(key := load_der_private_key(block.der, None), PrivateKey):
                found[block.der] = key
    return found


def read_revocation_lists(path: Path) -> Iterator[x509.CertificateRevocationList]:
    """Yield the revocation lists in a file or directory. Raises CtlError for a damaged list."""
    for file in find(path):
        data = _content(file, (".crl", ".pem"))
        lists = [block.der for block in blocks_of(data) if block.kind == "X509 CRL"]
        try:
            yield from map(x509.load_der_x509_crl, lists or [data])
        except (ValueError, x509.InvalidVersion) as error:
            if file.suffix.lower() == ".crl" or (lists and file.suffix.lower() == ".pem"):
                raise CtlError(EXIT_ERROR, f"cannot read {file}: {error}") from None
            if lists:
                print(f"skipped {file}: its revocation list is damaged", file=sys.stderr)


def substitute(path: Path, replacements: Mapping[bytes, ChainLink]) -> bytes:
    """Return a file's content with new certificates. Its other parts, encoding and line ends stay."""

    def replaced(block: Block) -> Block:
        return Block(block.kind, replacements[block.der].der) if block.der in replacements else block

    def replacement(match: re.Match[str]) -> str:
        for block in blocks_of(match[0].encode(errors="replace")):
            if block.der in replacements:
                return replaced(block).text.decode().rstrip().replace("\n", match[2] or "\n")
        return match[0]

    if is_pipe(path):
        raise CtlError(EXIT_ERROR, f"cannot renew {path} in place, because it is a pipe; no file was changed")
    old = path.read_bytes()
    encoding = json.detect_encoding(old)
    try:
        text = old.decode(encoding, "surrogateescape")  # keeps the bytes of a comment in a legacy encoding
        new = _CERTIFICATE.sub(replacement, text).encode(encoding, "surrogateescape")
    except UnicodeError:
        raise CtlError(
            EXIT_ERROR, f"cannot renew {path}: it is not valid {encoding}; no file was changed"
        ) from None
    if blocks_of(new) != [replaced(block) if block.kind in _KINDS else block for block in blocks_of(old)]:
        raise CtlError(EXIT_ERROR, f"cannot renew {path}: its PEM blocks are irregular; no file was changed")
    return new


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
