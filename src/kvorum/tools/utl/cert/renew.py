"""Renews certificates in place.

A renewed certificate keeps its key. Two files cannot be replaced atomically, so with a new key an interrupted
renewal or copy would leave a pair with which a member cannot start. Everything is signed and verified before
the first file is replaced. CAs and keys are recognized by their content.
"""

import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from typing import Final, final

from kvorum.net.tls.chain_link import ChainLink
from kvorum.net.tls.der import SEQUENCE, fields
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.utl.cert import files
from kvorum.tools.utl.cert.hierarchy import Hierarchy, check_usable, key_identifier
from kvorum.tools.utl.cert.listing import EXTEND, check_ca_expiry, expiry, subject, warn_of_ca_expiry
from kvorum.tools.utl.cert.signing import Authority

_REVOKED: Final = "a certificate for its key is revoked"


def renew(directory: Path, paths: Sequence[Path], lifetime: timedelta | None, *, extends_cas: bool) -> None:
    """Renew the certificates in ``paths`` with the CAs in ``directory``. Raises CtlError and OSError."""
    files.report_other_files(paths)
    chosen, stored = files.read_certificates(paths), files.certificates_in(directory)
    renewal = _Renewal(directory, stored | chosen, _revoked_keys([directory, *paths], stored | chosen))
    if extends_cas:
        renewal.extend_cas([certificate for chain in chosen.values() for certificate in chain])
    renewal.renew_leaves(chosen, lifetime)
    if not renewal.cas and not renewal.leaves:
        raise CtlError(EXIT_ERROR, "found nothing to renew; a CA needs --ca, and its key in --certs-dir")
    renewal.verify()
    _write(stored, chosen, renewal.cas, renewal.leaves)


@final
class _Renewal:
    """Signs the new certificates. ``cas`` and ``leaves`` have them by the DER of those that they replace."""

    def __init__(self, directory: Path, found: Mapping[Path, list[ChainLink]], revoked: set[bytes]) -> None:
        self._directory: Final = directory
        self._revoked: Final = revoked
        self._paths: Final = {one.der: path for path in reversed(list(found)) for one in found[path]}
        self._known: Final = Hierarchy(one for chain in found.values() for one in chain)
        self._keys: Final = list(files.read_keys(directory))
        self.cas: Final[dict[bytes, ChainLink]] = {}
        self.leaves: Final[dict[bytes, ChainLink]] = {}

    def extend_cas(self, chosen: Sequence[ChainLink]) -> None:
        """Extend the chosen CAs, and those above the chosen certificates."""
        wanted = {_identity(ca) for one in chosen for ca in (one, *self._known.ancestors(one))}
        cas = [ca for ca in self._known.all if self._known.is_ca(ca) and _identity(ca) in wanted]
        extended: dict[object, ChainLink] = {}
        for ca in cas:
            if not self._obstacle(ca):
                with _renewing(self._paths[ca.der]):
                    new = self._authority(ca).extend(ca)
                self.cas[ca.der] = extended.setdefault(_identity(ca), new)
        for ca in cas:
            if not self.cas:
                raise self._not_extended(ca)
            if ca.der not in self.cas:
                _skip(f"{self._paths[ca.der]} ({subject(ca)})", self._obstacle(ca))

    def renew_leaves(self, chosen: Mapping[Path, list[ChainLink]], lifetime: timedelta | None) -> None:
        """Renew the first certificate of each file, unless it is a CA."""
        for path, (old, *_) in chosen.items():
            if self._known.is_ca(old) or old.der in self.leaves:
                continue
            if old.key_info in self._revoked:
                _skip(str(path), _REVOKED)
                continue
            with _renewing(path):
                authority = self._authority(old)
                has_one_identifier = len(set(map(key_identifier, self._known.issuers(old)))) == 1
                new = self.leaves[old.der] = authority.renew(old, lifetime, names_ca_key=has_one_identifier)
                self._check_expiry(old, new)
                check_usable(new, authority.certificate)
        for path, (_, *others) in chosen.items():
            for old in others:
                if old.der not in self.leaves and not self._known.is_ca(old):
                    _skip(f"{path} ({subject(old)})", "it is not the first certificate of the file")

    def verify(self) -> None:
        """Raise CtlError unless all certificates stay valid, including those that are not renewed."""
        replacements = self.cas | self.leaves
        for old in self._known.all:
            with _renewing(self._paths[old.der]):
                self._known.check(old, replacements)

    def _check_expiry(self, old: ChainLink, new: ChainLink) -> None:
        """Report the CAs that expire before a renewed certificate, with a remedy that works."""
        by_expiry = sorted(self._known.ancestors(old), key=lambda ca: expiry(self._current(ca)))
        for ca in {(ca.subject, ca.key_info): ca for ca in by_expiry}.values():
            if ca.der in self.cas:
                remedy = "choose fewer --days"
            elif self.cas and expiry(ca) < expiry(new):
                raise self._not_extended(ca)
            else:
                remedy = "have it reissued" if self._obstacle(ca) else EXTEND
            # Members may trust the issuer itself, and then do not need the CAs above it.
            report = check_ca_expiry if ca in self._known.issuers(old) else warn_of_ca_expiry
            report(self._current(ca), new, remedy)

    def _current(self, ca: ChainLink) -> ChainLink:
        return self.cas.get(ca.der, ca)

    def _not_extended(self, ca: ChainLink) -> CtlError:
        what = f"{self._paths[ca.der]} ({subject(ca)})"
        return CtlError(EXIT_ERROR, f"cannot extend {what}: {self._obstacle(ca)}; no file was changed")

    def _obstacle(self, ca: ChainLink) -> str:
        """Return why a CA cannot be extended, or ""."""
        try:
            self._authority(ca)
        except ValueError as error:
            return str(error)
        return _REVOKED if ca.key_info in self._revoked else ca.defect

    def _authority(self, certificate: ChainLink) -> Authority:
        """Return the CA that signed a certificate, with its key. Raises ValueError."""
        name, place = certificate.name_text(of_issuer=True), f"--certs-dir ({self._directory.absolute()})"
        if issuers := self._known.issuers(certificate):
            ca = max(map(self._current, issuers), key=expiry)
            for key in self._keys:
                if ca.key == key.public_key():
                    return Authority(ca, key)
            raise ValueError(f"{place} must contain the unencrypted key of its CA, {name}")
        if certificate.is_self_signed:
            raise ValueError("it is self-signed but not a CA, so those who trust it would refuse a new one")
        for ca in self._known.all:
            if ca.subject == certificate.issuer and ca.der != certificate.der:
                raise ValueError(certificate.signature_refusal(ca) or ca.signer_refusal(0, is_trusted=True))
        raise ValueError(f"{place} must contain the certificate and the unencrypted key of its CA, {name}")


def _identity(ca: ChainLink) -> object:
    """Return what an extension keeps. A member's copy of a CA may date from before an earlier extension."""
    return ca.subject, ca.key_info, ca.issuer, ca.serial, key_identifier(ca)


def _skip(what: str, reason: str) -> None:
    print(f"skipped {what}: {reason}", file=sys.stderr)


@contextmanager
def _renewing(path: Path) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise CtlError(EXIT_ERROR, f"cannot renew {path}: {error}; no file was changed") from None


def _revoked_keys(paths: Sequence[Path], current: Mapping[Path, list[ChainLink]]) -> set[bytes]:
    """Return the public keys of the revoked certificates, including those that a renewal has replaced."""
    revoked: set[tuple[bytes, int]] = set()
    for crl in (crl for path in set(paths) for crl in files.read_revocation_lists(path)):
        _, issuer, *_ = (part for part in fields(crl.tbs_certlist_bytes) if part.startswith(SEQUENCE))
        revoked.update((issuer, entry.serial_number) for entry in crl)
    replaced = [file for folder in {path.parent for path in current} for file in folder.glob("[!.]*.until-*")]
    known = [cert for chain in (*current.values(), *map(files.read_chain, replaced)) for cert in chain]
    # Old tools give a root the same serial number as the first certificate that it issues.
    return {one.key_info for one in known if (one.issuer, one.serial) in revoked and not one.is_self_signed}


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
                changes[path.resolve()] = (path, replaced[0], files.substitute(path, replacements))
    for path, old, data in changes.values():
        # The old certificate stays valid, and can be revoked only by its serial number.
        backup = Path(f"{path}.until-{old.parsed.not_valid_after_utc:%Y%m%d}-{old.serial:x}")
        if not backup.exists():
            files.create_file(backup, path.read_bytes(), 0o600)
        files.replace_file(path, data)
        print(f"renewed {path} ({subject(old)}) until {expiry((cas | leaves)[old.der])}", flush=True)
