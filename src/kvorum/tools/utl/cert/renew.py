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

from kvorum.base.presence import exists
from kvorum.net.tls.der import SEQUENCE, fields
from kvorum.net.tls.trust.chain_link import ChainLink
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.utl.cert import files
from kvorum.tools.utl.cert.hierarchy import Hierarchy, key_identifier, member_refusal
from kvorum.tools.utl.cert.listing import EXTEND, check_ca_expiry, expiry, subject, warn_of_ca_expiry
from kvorum.tools.utl.cert.signing import Authority

_REVOKED: Final = "a certificate for its key is revoked"
_UNUSED: Final = "no renewed certificate needs this CA; to extend it, name a file that begins with it"


def renew(directory: Path, paths: Sequence[Path], lifetime: timedelta | None, *, extends_cas: bool) -> None:
    """Renew the certificates in ``paths`` with the CAs in ``directory``. Raises CtlError and OSError."""
    files.report_other_files(paths)
    chosen, stored = files.read_certificates(paths), files.certificates_in(directory)
    renewal = _Renewal(directory, stored | chosen, revoked_keys([directory, *paths], stored | chosen))
    if extends_cas:
        renewal.extend_cas(chosen, paths)
    renewal.renew_leaves(chosen, paths, lifetime)
    if not renewal.cas and not renewal.leaves:
        raise CtlError(EXIT_ERROR, "found nothing to renew; a CA needs --ca, and its key in --certs-dir")
    renewal.verify()
    _write(stored, chosen, renewal.cas, renewal.leaves)
    if extends_cas:
        renewal.check_extension()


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

    def extend_cas(self, chosen: Mapping[Path, list[ChainLink]], named: Sequence[Path]) -> None:
        """Extend the roots of the chosen certificates, and the intermediate CAs that are in use or named.

        Any other intermediate CA may have been retired by letting it expire.
        """
        certificates = [one for chain in chosen.values() for one in chain]
        related = {_identity(ca) for one in certificates for ca in (one, *self._known.ancestors(one))}
        wanted = {_identity(chosen[path][0]) for path in named if path in chosen}
        for first, *_ in chosen.values():
            if not self._known.is_ca(first) and not self._obstacle(first):
                wanted.update(map(_identity, self._known.ancestors(first)))
        extended: dict[object, ChainLink] = {}
        for ca in self._known.all:
            if not self._known.is_ca(ca) or _identity(ca) not in related:
                continue
            if obstacle := self._obstacle(ca):
                _skip(self._label(ca), f"{obstacle}; unless it is reissued, it expires at {expiry(ca)}")
            elif not ca.is_self_signed and _identity(ca) not in wanted:
                _skip(self._label(ca), _UNUSED)
            else:
                with _renewing(self._paths[ca.der]):
                    new = self._authority(ca).extend(ca)
                self.cas[ca.der] = extended.setdefault(_identity(ca), new)
                self._warn_of_refusal(ca, new.defect)

    def renew_leaves(
        self, chosen: Mapping[Path, list[ChainLink]], named: Sequence[Path], lifetime: timedelta | None
    ) -> None:
        """Renew the first certificate of each file, unless it is a CA."""
        for path, (old, *_) in chosen.items():
            if self._known.is_ca(old) or old.der in self.leaves:
                continue
            if old.key_info in self._revoked:
                _skip(str(path), _REVOKED)
                continue
            with _renewing(path):
                try:
                    self.leaves[old.der] = self._renewed(old, lifetime)
                except (ValueError, CtlError) as error:
                    if not files.is_incidental(path, named):
                        raise
                    _skip(str(path), str(error))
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

    def check_extension(self) -> None:
        """Raise CtlError if a CA that was not extended cuts every chain of a renewed certificate short."""
        for old in self._known.all:
            if old.der in self.leaves and (ca := self._limiting_ca(old)):
                problem = f"cannot extend {self._label(ca)}, which expires before {subject(old)}"
                raise CtlError(EXIT_ERROR, f"{problem}: {self._obstacle(ca)}; the listed files were renewed")

    def _limiting_ca(self, old: ChainLink) -> ChainLink | None:
        limiting, reached = None, list(self._known.issuers(old))
        for ca in reached:
            if ca.der not in self.cas and expiry(ca) < expiry(self.leaves[old.der]):
                limiting = limiting or ca
            elif ca.is_self_signed or not self._known.issuers(ca):
                return None
            else:
                reached.extend(one for one in self._known.issuers(ca) if one not in reached)
        return limiting

    def _renewed(self, old: ChainLink, lifetime: timedelta | None) -> ChainLink:
        authority = self._authority(old)
        has_one_identifier = len(set(map(key_identifier, self._known.issuers(old)))) == 1
        new = authority.renew(old, lifetime, names_ca_key=has_one_identifier)
        self._check_expiry(old, new)
        self._warn_of_refusal(old, member_refusal(new, authority.certificate))
        return new

    def _warn_of_refusal(self, old: ChainLink, reason: str) -> None:
        """Other programs may accept the certificate, and ``verify`` ensures that it does not get worse."""
        if reason:
            print(f"warning: a member of Kvorum would refuse {self._label(old)}: {reason}", file=sys.stderr)

    def _check_expiry(self, old: ChainLink, new: ChainLink) -> None:
        """Report the CAs that expire before a renewed certificate, with a remedy that works."""
        by_expiry = sorted(self._known.ancestors(old), key=lambda ca: expiry(self._current(ca)))
        for ca in {(ca.subject, ca.key_info): ca for ca in by_expiry}.values():
            if ca.der in self.cas:
                remedy = "choose fewer --days"
            else:
                remedy = "have it reissued" if self._obstacle(ca) else EXTEND
            # Members may trust the issuer itself, and then do not need the CAs above it.
            report = check_ca_expiry if ca in self._known.issuers(old) else warn_of_ca_expiry
            report(self._current(ca), new, remedy)

    def _current(self, ca: ChainLink) -> ChainLink:
        return self.cas.get(ca.der, ca)

    def _label(self, certificate: ChainLink) -> str:
        return f"{self._paths[certificate.der]} ({subject(certificate)})"

    def _obstacle(self, certificate: ChainLink) -> str:
        """Return why a certificate cannot be signed again, or ""."""
        try:
            self._authority(certificate)
        except ValueError as error:
            return str(error)
        return _REVOKED if certificate.key_info in self._revoked else ""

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


def revoked_keys(paths: Sequence[Path], current: Mapping[Path, list[ChainLink]]) -> set[bytes]:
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
                changes[path.resolve()] = (path, replaced, files.substitute(path, replacements))
    for path, replaced, data in changes.values():
        old = replaced[0]
        # The old certificate stays valid, and can be revoked only by its serial number.
        backup = Path(f"{path}.until-{old.parsed.not_valid_after_utc:%Y%m%d}-{old.serial:x}")
        if not exists(backup):
            files.create_file(backup, path.read_bytes(), 0o600)
        files.replace_file(path, data)
        for old in replaced:
            print(f"renewed {path} ({subject(old)}) until {expiry((cas | leaves)[old.der])}", flush=True)
