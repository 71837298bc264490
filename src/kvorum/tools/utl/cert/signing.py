"""Builds and signs certificates, with the extensions that strict verification requires (RFC 5280).

Names, keys and extensions of existing certificates are copied as bytes. Go compares names as bytes, and the
builder of ``cryptography`` refuses much that old tools wrote, such as Latin-1 or the serial number 0.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from kvorum.net.tls.der import BIT_STRING, EXTENSIONS_TAG, SEQUENCE, fields, filled
from kvorum.net.tls.trust.chain_link import SHORTEST_RSA_BITS, ChainLink

PrivateKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey
type _Extensions = list[tuple[x509.ExtensionType, bool]]
"""Extensions, and whether each is critical."""

_CA_LIFETIME: Final = timedelta(days=3650)
_NO_EXPIRY: Final = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
_BACKDATING: Final = timedelta(hours=1)
"""A certificate's validity begins in the past, so that a host whose clock is behind accepts it."""


class _Body(NamedTuple):
    """The signed fields of a certificate as DER, with the extensions by their identifiers."""

    version: bytes
    serial: bytes
    algorithm: bytes
    issuer: bytes
    validity: bytes
    subject: bytes
    key_info: bytes
    extensions: dict[bytes, bytes]


@dataclass(frozen=True, slots=True)
class Authority:
    """A CA with its private key."""

    certificate: ChainLink
    key: PrivateKey

    def issue(
        self, name: str, hosts: Sequence[x509.GeneralName], lifetime: timedelta, *, names_user: bool = True
    ) -> tuple[ChainLink, PrivateKey]:
        """Return a new certificate and its key: a server's if it has hosts, and otherwise a client's.

        Members take the common name for a user, so without ``names_user`` the name is an organizational unit.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        extensions: _Extensions = [(x509.BasicConstraints(False, None), True), (_usage(is_ca=False), True)]
        # Members and proxies also connect with their certificates.
        purposes = [ExtendedKeyUsageOID.CLIENT_AUTH]
        if hosts:
            purposes.append(ExtendedKeyUsageOID.SERVER_AUTH)
            extensions.append((x509.SubjectAlternativeName(hosts), False))
        extensions += [(x509.ExtendedKeyUsage(purposes), False), (self._identifier(), False)]
        subject = _subject(name, NameOID.COMMON_NAME if names_user else NameOID.ORGANIZATIONAL_UNIT_NAME)
        body = _draft(subject, key.public_key(), lifetime, extensions, self.key)
        return _sign(body._replace(issuer=self.certificate.subject), self.key), key

    def renew(self, old: ChainLink, lifetime: timedelta | None, *, names_ca_key: bool) -> ChainLink:
        """Return a certificate with the same subject, key and extensions, but new dates and serial number."""
        added: _Extensions = [(self._identifier(), False)] if names_ca_key else []
        new = _draft(x509.Name([]), old.parsed.public_key(), lifetime or _lifetime(old), added, self.key)
        key_identifier, *replaced = new.extensions.items()
        extensions = dict([key_identifier, *_body(old).extensions.items(), *replaced])
        return _sign(new._replace(issuer=old.issuer, subject=old.subject, extensions=extensions), self.key)

    def reissue(self, old: ChainLink, key: PrivateKey) -> ChainLink:
        """Return a certificate like one of another CA, for a new key."""
        new = _draft(x509.Name([]), key.public_key(), _lifetime(old), [(self._identifier(), False)], self.key)
        new = new._replace(issuer=self.certificate.subject, subject=old.subject)
        return _sign(new._replace(extensions=_body(old).extensions | new.extensions), self.key)

    def extend(self, old: ChainLink) -> ChainLink:
        """Return this root CA, or a CA that it has issued, with new dates.

        Issued certificates can name the serial number and the key identifier of their CA, and OpenSSL then
        accepts no other. So the number stays, and a CA without an identifier gets none.
        """
        constraints = old.extension(x509.BasicConstraints)  # version 1 has no extensions, and gets none
        added: _Extensions = [(constraints, True)] if constraints else []
        if constraints and not old.extension(x509.KeyUsage):
            added.append((_usage(is_ca=True), True))
        lifetime = max(_CA_LIFETIME, _lifetime(old))
        body, new = _body(old), _draft(x509.Name([]), old.parsed.public_key(), lifetime, added, self.key)
        _, *replaced = new.extensions.items()
        body.extensions.update(replaced)
        return _sign(body._replace(algorithm=new.algorithm, validity=new.validity), self.key)

    def _identifier(self) -> x509.AuthorityKeyIdentifier:
        if stated := self.certificate.extension(x509.SubjectKeyIdentifier):
            return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(stated)
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())


def new_key(old: ChainLink) -> PrivateKey:
    """Return a key to replace a certificate's. RSA stays RSA, because --cipher-suites may require it."""
    bits = old.rsa_bits and max(old.rsa_bits, SHORTEST_RSA_BITS)
    return rsa.generate_private_key(65537, bits) if bits else ec.generate_private_key(ec.SECP256R1())


def new_authority(name: str) -> Authority:
    key = ec.generate_private_key(ec.SECP256R1())
    extensions: _Extensions = [(x509.BasicConstraints(True, 0), True), (_usage(is_ca=True), True)]
    return Authority(_sign(_draft(_subject(name), key.public_key(), _CA_LIFETIME, extensions, key), key), key)


def _subject(name: str, kind: x509.ObjectIdentifier = NameOID.COMMON_NAME) -> x509.Name:
    return x509.Name([x509.NameAttribute(kind, name)])


def _body(certificate: ChainLink) -> _Body:
    parts = fields(fields(certificate.der)[0])
    version = b"" if parts[2] == certificate.issuer else parts.pop(0)
    extensions = fields(fields(parts[-1])[0]) if parts[-1][0] == EXTENSIONS_TAG else []
    return _Body._make((version, *parts[:6], {fields(one)[0]: one for one in extensions}))


def _lifetime(certificate: ChainLink) -> timedelta:
    lifetime = certificate.parsed.not_valid_after_utc - certificate.parsed.not_valid_before_utc
    return lifetime if lifetime > timedelta() else timedelta(days=365)


def _usage(*, is_ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True, key_cert_sign=is_ca, crl_sign=is_ca, key_encipherment=False,
        content_commitment=False, data_encipherment=False, key_agreement=False, encipher_only=False,
        decipher_only=False,
    )  # fmt: skip


def _draft(
    subject: x509.Name,
    key: CertificatePublicKeyTypes,
    lifetime: timedelta,
    extensions: _Extensions,
    signer: PrivateKey,
) -> _Body:
    """Return the fields of a new certificate. Its first extension is the identifier of its key."""
    begins = datetime.now(UTC) - min(_BACKDATING, lifetime / 10)
    builder = x509.CertificateBuilder().subject_name(subject).issuer_name(subject).public_key(key)
    builder = builder.not_valid_before(begins).not_valid_after(begins + min(lifetime, _NO_EXPIRY - begins))
    builder = builder.serial_number(x509.random_serial_number())
    builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key), False)
    for value, critical in extensions:
        builder = builder.add_extension(value, critical)
    digest = None if isinstance(signer, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    return _body(ChainLink(builder.sign(signer, digest).public_bytes(Encoding.DER)))


def _sign(body: _Body, key: PrivateKey) -> ChainLink:
    extensions = filled(bytes([EXTENSIONS_TAG]), filled(SEQUENCE, *body.extensions.values()))
    signed = filled(SEQUENCE, *body[:-1], extensions if body.extensions else b"")
    if isinstance(key, rsa.RSAPrivateKey):
        signature = key.sign(signed, padding.PKCS1v15(), hashes.SHA256())
    elif isinstance(key, ec.EllipticCurvePrivateKey):
        signature = key.sign(signed, ec.ECDSA(hashes.SHA256()))
    else:
        signature = key.sign(signed)
    return ChainLink(filled(SEQUENCE, signed, body.algorithm, filled(BIT_STRING, b"\0", signature)))
