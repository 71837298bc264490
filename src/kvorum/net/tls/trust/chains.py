"""Finds a chain from a peer's certificate to a trusted one, by the rules of Go's ``crypto/x509`` (Verify).

Go tries every certificate with the issuer's name, and the signature decides. OpenSSL chooses one by names and
key identifiers, and never tries another. The verifier of ``cryptography`` has the rules of the public web,
which many private authorities do not follow.
"""

import ssl
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache
from typing import Final, final

from cryptography import x509
from cryptography.x509.oid import CertificatePoliciesOID, ExtendedKeyUsageOID, ExtensionOID

from kvorum.base.golang import quote
from kvorum.net.tls import hosts
from kvorum.net.tls.parsing import CACHED_CERTIFICATES
from kvorum.net.tls.trust import name_constraints
from kvorum.net.tls.trust.chain_link import EXPIRED, LONGEST_RSA_BITS, ChainLink

MAX_SIGNATURE_CHECKS: Final = 100
"""For one peer, as in Go."""
UNKNOWN_AUTHORITY: Final = "x509: certificate signed by unknown authority"
WRONG_USAGE: Final = "x509: certificate specifies an incompatible key usage"
_CODES: Final = {EXPIRED: 10, UNKNOWN_AUTHORITY: 20, WRONG_USAGE: 26}
"""OpenSSL's numbers (``X509_V_ERR_...``)."""
_ANY_POLICY_DER: Final = bytes.fromhex("0604551d2000")
_shown_link: Final = lru_cache(CACHED_CERTIFICATES)(ChainLink)
"""Parses a peer's certificate. Its time of validity and its signature are checked in every handshake."""


def refused(reason: str) -> ssl.SSLCertVerificationError:
    """Return the error for a certificate, with the attributes that Python's ``ssl`` gives it."""
    error = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, f"certificate verify failed: {reason}")
    error.library, error.reason, error.verify_message = "SSL", "CERTIFICATE_VERIFY_FAILED", reason
    error.verify_code = next((code for text, code in _CODES.items() if reason.startswith(text)), 1)
    return error


@final
class Authorities:
    """Trusted certificates, from DER. Each of them ends a chain, root or not. Threads may share them."""

    def __init__(self, certificates: Iterable[bytes]) -> None:
        self._by_subject: Final[dict[bytes, list[ChainLink]]] = {}
        for der in dict.fromkeys(certificates):
            with suppress(ValueError):  # one of the machine's; a given file was checked when it was read
                link = ChainLink(der)
                self._by_subject.setdefault(link.subject, []).append(link)

    def __bool__(self) -> bool:
        return bool(self._by_subject)

    def verify_client(self, shown: Sequence[bytes]) -> list[ChainLink]:
        """Return the chain for the certificates that a client has sent. Raises SSLCertVerificationError."""
        return self.verify(shown, ExtendedKeyUsageOID.CLIENT_AUTH)

    def verify_server(self, shown: Sequence[bytes], names: Sequence[str]) -> None:
        """Check that a server's certificates prove one of the names. Raises SSLCertVerificationError."""
        leaf = self.verify(shown, ExtendedKeyUsageOID.SERVER_AUTH)[0]
        dns_names, addresses = leaf.names_of(x509.DNSName), leaf.names_of(x509.IPAddress)
        mismatches = [hosts.mismatch(dns_names, addresses, name) for name in names]
        if all(mismatches):
            raise refused(mismatches[0])

    def verify(self, shown: Sequence[bytes], usage: x509.ObjectIdentifier) -> list[ChainLink]:
        """Return a chain that allows an extended key usage. Raises SSLCertVerificationError."""
        try:
            leaf, *others = map(_shown_link, shown)
        except ValueError:
            raise refused("x509: malformed certificate") from None
        for link in (leaf, *others):
            if link.malformed or link.rsa_bits > LONGEST_RSA_BITS:
                raise refused(link.malformed or f"x509: the RSA key has more than {LONGEST_RSA_BITS} bits")
        search = _Search(self._by_subject, others)
        if reason := leaf.refusal(search.now):
            raise refused(reason)
        is_trusted = any(one.der == leaf.der for one in self._by_subject.get(leaf.subject, ()))
        for chain in [[leaf]] if is_trusted else search.chains([leaf]):
            reason = _usage_refusal(chain, usage) or _name_refusal(chain) or _policy_refusal(chain)
            if not reason:
                return chain
        raise refused(reason or search.reason)


@final
class _Search:
    """The search for the chains of one peer."""

    def __init__(self, trusted: dict[bytes, list[ChainLink]], intermediates: list[ChainLink]) -> None:
        self._trusted: Final = trusted
        self._intermediates: Final = intermediates
        self._checks = 0
        self.now: Final = datetime.now(UTC)
        self.reason = UNKNOWN_AUTHORITY
        """Why there is no chain."""

    def chains(self, start: list[ChainLink]) -> Iterator[list[ChainLink]]:
        """Yield each chain that begins with ``start`` and ends with a trusted certificate."""
        child = start[-1]
        trusted = self._trusted.get(child.issuer, [])
        for issuer in (*trusted, *(one for one in self._intermediates if one.subject == child.issuer)):
            self._checks += 1
            if self._checks > MAX_SIGNATURE_CHECKS:
                return
            if not issuer.malformed and any(_is_same(issuer, one) for one in start):
                continue
            reason = (
                issuer.refusal(self.now)
                or issuer.signer_refusal(len(start) - 1, is_trusted=issuer in trusted)
                or child.signature_refusal(issuer)
            )
            if reason:
                self.reason = f"{UNKNOWN_AUTHORITY} (possibly because of {quote(reason)})"
            elif issuer in trusted:
                yield [*start, issuer]
            else:
                yield from self.chains([*start, issuer])


def _is_same(one: ChainLink, other: ChainLink) -> bool:
    """Return whether a chain with both certificates would be a loop."""
    return (one.subject, one.key_info, one.names) == (other.subject, other.key_info, other.names)


def _usage_refusal(chain: list[ChainLink], usage: x509.ObjectIdentifier) -> str:
    """Return an error unless each certificate that lists extended key usages allows this one."""
    for link in chain:
        listed = link.extension(x509.ExtendedKeyUsage)
        if listed and usage not in listed and ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE not in listed:
            return WRONG_USAGE
    return ""


def _name_refusal(chain: list[ChainLink]) -> str:
    for at, authority in enumerate(chain):
        if constraints := authority.extension(x509.NameConstraints):
            for name in (name for link in chain[:at] for name in link.names):
                if not name_constraints.allows(constraints, name):
                    return (
                        "x509: a root or intermediate certificate is not authorized to sign for this name:"
                        f" {quote(str(name.value))}"
                    )
    return ""


def _policy_refusal(chain: list[ChainLink]) -> str:
    """Return an error if the chain requires a certificate policy, and its certificates have none in common.

    This is stricter than Go, which also follows mappings between policies.
    """
    links = chain[:-1]  # the trusted certificate does not count
    is_required = has_mappings = False
    common: set[x509.ObjectIdentifier] | None = None
    allows_any = not any(link.extension(x509.InhibitAnyPolicy) for link in links)
    for below, link in enumerate(links):
        constraints = link.extension(x509.PolicyConstraints)
        if constraints and constraints.require_explicit_policy is not None:
            is_required |= constraints.require_explicit_policy <= below
        if mappings := link.extensions.get(ExtensionOID.POLICY_MAPPINGS):
            has_mappings = True
            is_required |= _ANY_POLICY_DER in mappings.public_bytes()  # such a mapping is invalid
        own = {one.policy_identifier for one in link.extension(x509.CertificatePolicies) or ()}
        if not (allows_any and CertificatePoliciesOID.ANY_POLICY in own):
            common = (own if common is None else common & own) - {CertificatePoliciesOID.ANY_POLICY}
    if is_required and (has_mappings or common == set()):
        return "x509: no valid chains built: a CA requires a common certificate policy"
    return ""
