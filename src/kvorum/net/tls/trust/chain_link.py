"""One certificate of a chain, with the checks that Go's ``crypto/x509`` makes of it and of its signature.

``cryptography`` parses the certificate and verifies the signature. Format: RFC 5280.
"""

from contextlib import suppress
from datetime import datetime
from functools import cached_property
from ipaddress import ip_address
from typing import Any, Final, cast, final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.x509.oid import ExtensionOID as Oid

from kvorum.net.tls.der import content_of, fields
from kvorum.net.tls.parsing import load_certificate
from kvorum.net.tls.trust import name_constraints

SHORTEST_RSA_BITS: Final = 2048
"""Go accepts 1,024 bits. Python's OpenSSL refuses them in a handshake."""
LONGEST_RSA_BITS: Final = 8192
"""Go's limit for the keys that a peer sends."""
EXPIRED: Final = "x509: certificate has expired or is not yet valid"
_CURVES: Final = ("secp224r1", "secp256r1", "secp384r1", "secp521r1")
_MAY_BE_CRITICAL: Final = (
    Oid.BASIC_CONSTRAINTS, Oid.KEY_USAGE, Oid.EXTENDED_KEY_USAGE, Oid.CRL_DISTRIBUTION_POINTS,
    Oid.CERTIFICATE_POLICIES, Oid.POLICY_CONSTRAINTS, Oid.POLICY_MAPPINGS, Oid.INHIBIT_ANY_POLICY,
)  # fmt: skip
_NEVER_CRITICAL: Final = (
    Oid.AUTHORITY_KEY_IDENTIFIER, Oid.SUBJECT_KEY_IDENTIFIER, Oid.AUTHORITY_INFORMATION_ACCESS,
)  # fmt: skip
_ED25519: Final = x509.SignatureAlgorithmOID.ED25519
_VERSION_TAG: Final = 0xA0


@final
class ChainLink:
    """A certificate that is not verified yet. Raises ValueError. Read `malformed` before the extensions."""

    def __init__(self, der: bytes) -> None:
        self.der: Final = der
        self.parsed: Final = load_certificate(der)
        self._signed, self._algorithm, self._signature = fields(der)
        parts = fields(self._signed)
        parts = parts[1:] if parts[0][0] == _VERSION_TAG else parts
        # Go compares names as bytes. ``cryptography`` has only decoded ones, and cannot decode Latin-1.
        _, self._signed_algorithm, self.issuer, _, self.subject, self.key_info = parts[:6]

    @property
    def serial(self) -> int:
        """The serial number. Outside this package, ``parsed`` warns about the number 0."""
        return self.parsed.serial_number

    @cached_property
    def is_self_signed(self) -> bool:
        """Whether its own key has signed it. Any digest counts, as no one checks the signature of a root."""
        if self.subject != self.issuer:
            return False
        with suppress(InvalidSignature, UnsupportedAlgorithm, TypeError, ValueError):
            own, key = self.parsed, self.key
            if not isinstance(key, rsa.RSAPublicKey):
                digest = own.signature_hash_algorithm
                if digest and isinstance(key, ec.EllipticCurvePublicKey):
                    key.verify(own.signature, self._signed, ec.ECDSA(digest))
                else:
                    self._verify(key, digest)
            elif own.signature_algorithm_oid == x509.SignatureAlgorithmOID.RSASSA_PSS:
                scheme = cast("padding.PSS", own.signature_algorithm_parameters)
                key.verify(
                    own.signature, self._signed, scheme, own.signature_hash_algorithm or hashes.SHA256()
                )
            else:
                key.recover_data_from_signature(own.signature, padding.PKCS1v15(), None)
            return True
        return False

    def name_text(self, *, of_issuer: bool = False) -> str:
        """Return the subject or the issuer for a message, such as ``CN=host1``."""
        with suppress(ValueError, TypeError, KeyError):
            return (self.parsed.issuer if of_issuer else self.parsed.subject).rfc4514_string()
        parts = reversed(fields(self.issuer if of_issuer else self.subject))
        return ",".join(
            content_of(fields(one)[1]).decode("latin-1") for part in parts for one in fields(part)
        )

    def extension[Extension: x509.ExtensionType](self, kind: type[Extension]) -> Extension | None:
        return cast("Extension | None", self.extensions.get(kind.oid))

    @cached_property
    def extensions(self) -> dict[x509.ObjectIdentifier, Any]:
        return {one.oid: one.value for one in self.parsed.extensions}

    @cached_property
    def names(self) -> list[x509.GeneralName]:
        """The alternative names of the kinds that Go knows."""
        found = self.extension(x509.SubjectAlternativeName) or ()
        return [name for name in found if isinstance(name, name_constraints.KINDS)]

    def names_of(self, kind: type[x509.GeneralName]) -> list[str]:
        return [str(name.value) for name in self.names if isinstance(name, kind)]

    @cached_property
    def malformed(self) -> str:
        """Why the certificate cannot be parsed, or ""."""
        try:
            self._parse()
        except Exception as error:  # cryptography raises many kinds, even TypeError
            return f"x509: malformed certificate: {error}"
        return ""

    def _parse(self) -> None:
        if self.parsed.serial_number < 0:
            raise ValueError("negative serial number")
        if self._algorithm != self._signed_algorithm:
            raise ValueError("it names two algorithms for its signature")
        if self._signature[-len(self.parsed.signature) - 1]:
            raise ValueError("the signature has unused bits")
        if self.extensions and self.parsed.version != x509.Version.v3:
            raise ValueError("version 1 has no extensions")
        if any(one.critical and one.oid in _NEVER_CRITICAL for one in self.parsed.extensions):
            raise ValueError("an extension is incorrectly marked critical")
        if not all(str(name.value).isascii() for name in self.names):
            raise ValueError("an alternative name is not ASCII")
        for address in self.names_of(x509.IPAddress):
            ip_address(address)  # not a network
        for uri in self.names_of(x509.UniformResourceIdentifier):
            name_constraints.host_of(uri)
        if constraints := self.extension(x509.NameConstraints):
            name_constraints.check_form(constraints)
        self.parsed.not_valid_before_utc, self.parsed.not_valid_after_utc, self.key  # noqa: B018 - they raise

    @cached_property
    def key(self) -> object:
        key = self.parsed.public_key()
        if isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name not in _CURVES:
            raise ValueError("unsupported elliptic curve")
        usual = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
        if usual != self.key_info:
            raise ValueError("the key has curve parameters, a compressed point, or the type RSA-PSS")
        return key

    @property
    def rsa_bits(self) -> int:
        """The size of an RSA key; 0 for other keys."""
        return self.key.key_size if isinstance(self.key, rsa.RSAPublicKey) else 0

    def refusal(self, now: datetime) -> str:
        """Return why the certificate cannot be in any chain, or ""."""
        if self.defect:
            return self.defect
        begins, ends = self.parsed.not_valid_before_utc, self.parsed.not_valid_after_utc
        if begins <= now <= ends:
            return ""
        side, limit = ("before", begins) if now < begins else ("after", ends)
        return f"{EXPIRED}: current time {now:%Y-%m-%dT%H:%M:%SZ} is {side} {limit:%Y-%m-%dT%H:%M:%SZ}"

    @cached_property
    def defect(self) -> str:
        """Why the certificate cannot be in a chain at any time, or ""."""
        if self.malformed:
            return self.malformed
        if not all(self._is_understood(one.value) for one in self.parsed.extensions if one.critical):
            return "x509: unhandled critical extension"
        if isinstance(self.key, rsa.RSAPublicKey):
            if self.rsa_bits < SHORTEST_RSA_BITS:
                return f"x509: the RSA key has {self.rsa_bits} bits, but needs at least {SHORTEST_RSA_BITS}"
            if self.key.public_numbers().e >= 1 << 31:
                return "x509: the exponent of the RSA key is too large"
        elif not isinstance(self.key, ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey):
            return "x509: the key is not of the type RSA, ECDSA or Ed25519"
        return ""

    def _is_understood(self, extension: x509.ExtensionType) -> bool:
        if isinstance(extension, x509.SubjectAlternativeName):
            return bool(self.names)
        if isinstance(extension, x509.NameConstraints):
            return all(isinstance(one, name_constraints.KINDS) for one in name_constraints.all_of(extension))
        return extension.oid in _MAY_BE_CRITICAL

    def signer_refusal(self, intermediates: int, *, is_trusted: bool) -> str:
        """Return why this is no authority above so many intermediate certificates, or ""."""
        basic, usage = self.extension(x509.BasicConstraints), self.extension(x509.KeyUsage)
        is_authority = basic.ca if basic else is_trusted and self.parsed.version == x509.Version.v1
        if not is_authority or (usage and not usage.key_cert_sign):
            return "x509: invalid signature: parent certificate cannot sign this kind of certificate"
        if basic and basic.path_length is not None and intermediates > basic.path_length:
            return "x509: too many intermediates for path length constraint"
        return ""

    def signature_refusal(self, issuer: ChainLink) -> str:
        """Return why the signature is not one of ``issuer``, or ""."""
        own = self.parsed
        with suppress(InvalidSignature, UnsupportedAlgorithm, TypeError, ValueError):
            digest = own.signature_hash_algorithm  # None for Ed25519
            if digest is not None and not isinstance(digest, hashes.SHA256 | hashes.SHA384 | hashes.SHA512):
                return f"x509: cannot verify signature: insecure algorithm {digest.name.upper()}"
            self._verify(issuer.key, digest)
            return ""
        return "x509: the signature is not that of the CA with this name"

    def _verify(self, key: object, digest: hashes.HashAlgorithm | None) -> None:
        """Verify the signature over the bytes that were sent. ``parsed`` may have others."""
        own, scheme = self.parsed, self.parsed.signature_algorithm_parameters
        if digest and isinstance(key, rsa.RSAPublicKey) and isinstance(scheme, padding.AsymmetricPadding):
            key.verify(own.signature, self._signed, scheme, digest)
            if isinstance(scheme, padding.PSS):
                only = padding.PSS(padding.MGF1(digest), digest.digest_size)  # Go knows no other parameters
                key.verify(own.signature, self._signed, only, digest)
        elif isinstance(key, ec.EllipticCurvePublicKey) and isinstance(scheme, ec.ECDSA):
            key.verify(own.signature, self._signed, scheme)
        elif isinstance(key, ed25519.Ed25519PublicKey) and own.signature_algorithm_oid == _ED25519:
            key.verify(own.signature, self._signed)
        else:
            raise InvalidSignature
