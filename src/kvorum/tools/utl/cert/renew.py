"""Renews certificates in place.

A renewed certificate keeps its key. Two files cannot be replaced atomically, so with a new key an interrupted
renewal or copy would leave a pair with which a member cannot start. Everything is signed before the first
file is replaced. CAs and keys are recognized by their content, so the names of their files do not matter.
"""

import re
import sys
from collections.abc import Mapping, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Final

from cryptography import x509

from kvorum.net.tls.chain_link import ChainLink
from kvorum.net.tls.pem import Block, blocks_of
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.utl.cert import files
from kvorum.tools.utl.cert.listing import check_ca_expiry, expiry, subject
from kvorum.tools.utl.cert.signing import Authority

_CERTIFICATE: Final = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----")


def renew(directory: Path, paths: Sequence[Path], lifetime: timedelta | None, *, extends_cas: bool) -> None:
    """Renew the certificates in ``paths`` with the CAs in ``directory``. Raises CtlError and OSError."""
    chosen, stored = files.read_certificates(paths), files.read_certificates([directory])
    authorities = _authorities(directory, stored)
    revoked = _revoked_keys([directory, *paths], stored | chosen)
    issuers = {certificate.issuer for chain in (stored | chosen).values() for certificate in chain}
    cas: dict[bytes, ChainLink] = {}
    leaves: dict[bytes, ChainLink] = {}
    path = directory
    try:
        if extends_cas:
            authorities, cas = _extend(authorities, chosen)
        for path, (old, *_) in chosen.items():
            if _is_ca(old, issuers):
                if extends_cas and old.der not in cas:
                    print(f"skipped {path}: it is not a root CA whose key is in {directory}", file=sys.stderr)
            elif old.key_info in revoked:
                print(f"skipped {path}: a certificate for its key is revoked", file=sys.stderr)
            else:
                authority = _issuer(old, authorities, directory)
                leaves[old.der] = authority.renew(old, lifetime)
                check_ca_expiry(authority.certificate, leaves[old.der])
    except (ValueError, OverflowError) as error:
        raise CtlError(EXIT_ERROR, f"cannot renew {path}: {error}; no file was changed") from None
    if not cas and not leaves:
        raise CtlError(EXIT_ERROR, "found nothing to renew; a CA needs --ca, and its key in --certs-dir")
    _write(stored, chosen, cas, leaves)


def _revoked_keys(paths: Sequence[Path], current: Mapping[Path, list[ChainLink]]) -> set[bytes]:
    """Return the public keys of the revoked certificates, including those that a renewal has replaced."""
    crls = [crl for path in set(paths) for crl in files.read_revocation_lists(path)]
    revoked = {(crl.issuer.public_bytes(), entry.serial_number) for crl in crls for entry in crl}
    replaced = [file for folder in {path.parent for path in current} for file in folder.glob("[!.]*.until-*")]
    known = [cert for chain in (*current.values(), *map(files.read_chain, replaced)) for cert in chain]
    return {cert.key_info for cert in known if (cert.issuer, cert.parsed.serial_number) in revoked}


def _is_ca(certificate: ChainLink, issuers: set[bytes]) -> bool:
    """Return whether this is a CA. CA:TRUE is not enough, as ``openssl req -x509`` sets it by default."""
    if certificate.signer_refusal(0, is_trusted=certificate.subject == certificate.issuer):
        return False
    return certificate.subject in issuers or certificate.extension(x509.KeyUsage) is not None


def _authorities(directory: Path, stored: Mapping[Path, list[ChainLink]]) -> list[Authority]:
    """Return the CAs whose keys are in the directory, beginning with the last to expire."""
    found = {certificate.der: certificate for chain in stored.values() for certificate in chain}
    keys = list(files.read_keys(directory))
    return [
        Authority(certificate, key)
        for certificate in sorted(found.values(), key=expiry, reverse=True)
        for key in keys
        if certificate.key == key.public_key() and not certificate.signer_refusal(0, is_trusted=True)
    ]


def _has_issued(ca: ChainLink, certificate: ChainLink) -> bool:
    return certificate.issuer == ca.subject and not certificate.signature_refusal(ca)


def _issuer(certificate: ChainLink, authorities: Sequence[Authority], directory: Path) -> Authority:
    """Return the CA that signed a certificate. Going by the name alone would make a forgery genuine."""
    for authority in authorities:
        if _has_issued(authority.certificate, certificate):
            return authority
    for authority in authorities:
        if authority.certificate.subject == certificate.issuer:
            raise ValueError(certificate.signature_refusal(authority.certificate))
    raise ValueError(
        f"--certs-dir ({directory.absolute()}) must contain the certificate and the unencrypted key of its"
        f" CA, {certificate.parsed.issuer.rfc4514_string()}"
    )


def _extend(
    authorities: Sequence[Authority], chosen: Mapping[Path, list[ChainLink]]
) -> tuple[list[Authority], dict[bytes, ChainLink]]:
    """Extend the root CAs of the chosen files. Returns all CAs, and the new certificates by their old DER."""
    result, replacements = [], {}
    for authority in authorities:
        ca = authority.certificate
        issued = [cert for chain in chosen.values() for cert in chain if _has_issued(ca, cert)]
        if not issued or not _has_issued(ca, ca):
            result.append(authority)
            continue
        result.append(extended := authority.extended())
        for old in (ca, *issued):  # a member's copy may date from before an earlier extension
            if (old.subject, old.key_info) == (ca.subject, ca.key_info):
                replacements[old.der] = extended.certificate
    return result, replacements


def _write(
    stored: Mapping[Path, list[ChainLink]],
    chosen: Mapping[Path, list[ChainLink]],
    cas: dict[bytes, ChainLink],
    leaves: dict[bytes, ChainLink],
) -> None:
    """Replace every copy of the extended CAs, and the other certificates only in the chosen files."""
    changes = {}
    for found, replacements in ((stored, cas), (chosen, cas | leaves)):
        for path, chain in found.items():
            if replaced := [old for old in chain if old.der in replacements]:
                changes[path.resolve()] = (path, replaced[0], _substitute(path, replacements))
    for path, old, data in changes.values():
        # The old certificate stays valid, and can be revoked only by its serial number.
        backup = Path(f"{path}.until-{old.parsed.not_valid_after_utc:%Y%m%d}-{old.parsed.serial_number:x}")
        if not backup.exists():
            files.create_file(backup, path.read_bytes(), 0o600)
        files.replace_file(path, data)
        print(f"renewed {path} ({subject(old)}) until {expiry((cas | leaves)[old.der])}", flush=True)


def _substitute(path: Path, replacements: Mapping[bytes, ChainLink]) -> bytes:
    """Return a file's content with new certificates. The rest, such as a chain or a key, stays as it is."""

    def replacement(match: re.Match[bytes]) -> bytes:
        for block in blocks_of(match[0]):
            if block.der in replacements:
                return Block(block.kind, replacements[block.der].der).text.rstrip()
        return match[0]

    data, count = _CERTIFICATE.subn(replacement, path.read_bytes())
    if not count:
        raise CtlError(EXIT_ERROR, f"cannot renew {path}: convert it from UTF-16 to ASCII first")
    return data
