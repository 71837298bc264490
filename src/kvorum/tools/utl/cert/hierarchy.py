"""Which certificate has issued which, and whether their replacements are accepted wherever they were."""

import ssl
from collections.abc import Iterable, Mapping, Sequence
from itertools import product
from typing import Final, final

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from kvorum.net.tls.trust.chain_link import ChainLink
from kvorum.net.tls.trust.chains import WRONG_USAGE, Authorities
from kvorum.tools.utl.cert.listing import expiry, subject

_USAGES: Final = (ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.SERVER_AUTH)


@final
class Hierarchy:
    """A set of certificates. All lists begin with the last to expire."""

    def __init__(self, certificates: Iterable[ChainLink]) -> None:
        self.all: Final = sorted({one.der: one for one in certificates}.values(), key=expiry, reverse=True)
        signers = [one for one in self.all if not one.signer_refusal(0, is_trusted=True)]
        self._issuers: Final = {one.der: [ca for ca in signers if _has_issued(ca, one)] for one in self.all}
        self._has_issued: Final = {ca.der for issuers in self._issuers.values() for ca in issuers}

    def issuers(self, certificate: ChainLink) -> list[ChainLink]:
        """Return the versions of the CA that signed a certificate. They have the same name and key."""
        return self._issuers[certificate.der]

    def ancestors(self, certificate: ChainLink) -> list[ChainLink]:
        found = list(self.issuers(certificate))
        for ca in found:
            found.extend(one for one in self.issuers(ca) if one not in found)
        return sorted(found, key=expiry, reverse=True)

    def is_ca(self, certificate: ChainLink) -> bool:
        """Return whether this is a CA. CA:TRUE is not enough, as ``openssl req -x509`` sets it by default."""
        if certificate.der in self._has_issued:
            return True
        has_usage = certificate.extension(x509.KeyUsage) is not None
        return has_usage and not certificate.signer_refusal(0, is_trusted=False)

    def check(self, old: ChainLink, replacements: Mapping[bytes, ChainLink]) -> None:
        """Raise ValueError if a chain of a certificate would break. Hosts get the new files in any order."""

        def versions(certificate: ChainLink) -> list[ChainLink]:
            return [certificate, replacements.get(certificate.der, certificate)]

        for ca in self.issuers(old):
            pairs = product(versions(old), versions(ca))
            if _openssl_selects(old, ca) and not all(_openssl_selects(*pair) for pair in pairs):
                raise ValueError(f"OpenSSL would no longer find its CA, {subject(ca)}")
        if old.is_self_signed:
            return
        ancestors = self.ancestors(old)
        between = [ca for ca in ancestors if not ca.is_self_signed]
        renewed = [replacements.get(ca.der, ca) for ca in between]
        for ca, usage in product(ancestors, _USAGES):
            if not _refusal([old, *between], ca, usage):
                for leaf, others, trusted in product(versions(old), (between, renewed), versions(ca)):
                    if reason := _refusal([leaf, *others], trusted, usage):
                        raise ValueError(f"it would no longer be valid: {reason}")


def member_refusal(certificate: ChainLink, ca: ChainLink) -> str:
    """Return why a member that trusts the CA would refuse a certificate for its own purpose, or ""."""
    reasons = (_refusal([certificate], ca, usage) for usage in _USAGES)
    return next((reason for reason in reasons if reason not in ("", WRONG_USAGE)), "")


def key_identifier(certificate: ChainLink) -> bytes | None:
    stated = certificate.extension(x509.SubjectKeyIdentifier)
    return stated.digest if stated else None


def _has_issued(ca: ChainLink, certificate: ChainLink) -> bool:
    """Going by the name alone would make a forgery genuine."""
    if certificate.is_self_signed:
        return ca is certificate
    return certificate.issuer == ca.subject and not certificate.signature_refusal(ca)


def _refusal(shown: Sequence[ChainLink], trusted: ChainLink, usage: x509.ObjectIdentifier) -> str:
    """Return why a member refuses a chain, or "". Members follow the rules of Go."""
    try:
        Authorities([trusted.der]).verify([one.der for one in shown], usage)
    except ssl.SSLCertVerificationError as error:
        return error.verify_message
    return ""


def _openssl_selects(certificate: ChainLink, ca: ChainLink) -> bool:
    """Return whether a CA fits the authority key identifier, which OpenSSL requires and Go does not."""
    named = certificate.extension(x509.AuthorityKeyIdentifier)
    if named is None:
        return True
    identifiers = {named.key_identifier, key_identifier(ca)} - {None}
    return len(identifiers) < 2 and named.authority_cert_serial_number in (None, ca.serial)
