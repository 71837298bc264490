"""Builds and signs certificates, with the extensions that strict verification requires (RFC 5280)."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final, TypeAlias

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from kvorum.net.tls.chain_link import ChainLink

PrivateKey: TypeAlias = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey
_Extensions: TypeAlias = list[tuple[x509.ExtensionType, bool]]
"""Extensions, and whether each is critical. If a kind occurs twice, the last is used."""

_CA_LIFETIME: Final = timedelta(days=3650)
_BACKDATING: Final = timedelta(hours=1)
"""A certificate's validity begins in the past, so that a host whose clock is behind accepts it."""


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
        purposes = [
            ExtendedKeyUsageOID.CLIENT_AUTH
        ]  # members and proxies also connect with their certificates
        if hosts:
            purposes.append(ExtendedKeyUsageOID.SERVER_AUTH)
            extensions.append((x509.SubjectAlternativeName(hosts), False))
        extensions += [(x509.ExtendedKeyUsage(purposes), False), (self._identifier(), False)]
        subject = _subject(name, NameOID.COMMON_NAME if names_user else NameOID.ORGANIZATIONAL_UNIT_NAME)
        builder = _builder(subject, key.public_key(), lifetime, extensions)
        return _sign(builder, self.certificate.parsed.subject, self.key), key

    def renew(self, old: ChainLink, lifetime: timedelta | None) -> ChainLink:
        """Return a certificate with the same subject, key and extensions, but new dates and serial number."""
        extensions = [*_extensions(old), (self._identifier(), False)]
        builder = _builder(
            old.parsed.subject, old.parsed.public_key(), lifetime or _lifetime(old), extensions
        )
        return _sign(builder, self.certificate.parsed.subject, self.key)

    def extended(self) -> "Authority":
        """Return this root CA with new dates.

        The serial number stays, because OpenSSL can write it into the certificates that a CA issues, and
        then accepts them only from a CA with that number.
        """
        old = self.certificate
        constraints = old.extension(x509.BasicConstraints) or x509.BasicConstraints(True, None)
        extensions: _Extensions = [(_usage(is_ca=True), True), *_extensions(old), (constraints, True)]
        lifetime = max(_CA_LIFETIME, _lifetime(old))
        builder = _builder(old.parsed.subject, self.key.public_key(), lifetime, extensions)
        return Authority(_sign(builder, old.parsed.subject, self.key, old.parsed.serial_number), self.key)

    def _identifier(self) -> x509.AuthorityKeyIdentifier:
        if stated := self.certificate.extension(x509.SubjectKeyIdentifier):
            return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(stated)
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())


def new_authority(name: str) -> Authority:
    """Return a root CA with a new key."""
    key = ec.generate_private_key(ec.SECP256R1())
    extensions: _Extensions = [(x509.BasicConstraints(True, 0), True), (_usage(is_ca=True), True)]
    builder = _builder(_subject(name), key.public_key(), _CA_LIFETIME, extensions)
    return Authority(_sign(builder, _subject(name), key), key)


def _subject(name: str, kind: x509.ObjectIdentifier = NameOID.COMMON_NAME) -> x509.Name:
    return x509.Name([x509.NameAttribute(kind, name)])


def _extensions(certificate: ChainLink) -> _Extensions:
    return [(extension.value, extension.critical) for extension in certificate.parsed.extensions]


def _lifetime(certificate: ChainLink) -> timedelta:
    lifetime = certificate.parsed.not_valid_after_utc - certificate.parsed.not_valid_before_utc
    return lifetime if lifetime > timedelta() else timedelta(days=365)


def _usage(*, is_ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True, key_cert_sign=is_ca, crl_sign=is_ca, key_encipherment=False,
        content_commitment=False, data_encipherment=False, key_agreement=False, encipher_only=False,
        decipher_only=False,
    )  # fmt: skip


def _builder(
    subject: x509.Name, key: CertificatePublicKeyTypes, lifetime: timedelta, extensions: _Extensions
) -> x509.CertificateBuilder:
    begins = datetime.now(UTC) - min(_BACKDATING, lifetime / 10)
    builder = x509.CertificateBuilder().subject_name(subject).public_key(key)
    builder = builder.not_valid_before(begins).not_valid_after(begins + lifetime)
    extensions = [(x509.SubjectKeyIdentifier.from_public_key(key), False), *extensions]
    for value, critical in {extension[0].oid: extension for extension in extensions}.values():
        builder = builder.add_extension(value, critical)
    return builder


def _sign(builder: x509.CertificateBuilder, issuer: x509.Name, key: PrivateKey, serial: int = 0) -> ChainLink:
    builder = builder.issuer_name(issuer).serial_number(serial or x509.random_serial_number())
    digest = None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    return ChainLink(builder.sign(key, digest).public_bytes(Encoding.DER))
