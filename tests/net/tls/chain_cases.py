"""Chains of certificates, each with the decision of Go. Most have no key identifiers."""

import datetime
import itertools
from dataclasses import dataclass, replace
from functools import cache
from ipaddress import ip_address, ip_network
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID as Usage

from kvorum.net.tls.der import fields
from kvorum.net.tls.pem import Block
from tests.net.tls.test_slow_certificates import der
from tests.support.certificates import DAY

CA = x509.BasicConstraints(ca=True, path_length=None)
HERE = x509.IPAddress(ip_address("127.0.0.1"))
UNKNOWN = x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3.4"), b"\5\0")
DNS, MAIL, URI = x509.DNSName, x509.RFC822Name, x509.UniformResourceIdentifier
EXPIRED, EARLY = (-3, -2), (2, 3)
_NUMBERS = itertools.count(1)


@dataclass(frozen=True)
class Made:
    name: x509.Name
    key: Any
    der: bytes
    signer_key: Any

    @property
    def key_text(self):
        return self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def text(certificates):
    return b"".join(Block("CERTIFICATE", one.der).text for one in certificates)


def make(signer, *extensions, name=None, key=None, days=(-1, 9), critical=(), pss=None):
    number, now = next(_NUMBERS), datetime.datetime.now(datetime.UTC)
    name = name or x509.Name.from_rfc4514_string(f"CN=name-{number}")
    key = key or ec.generate_private_key(ec.SECP256R1())
    issuer, signer_key = (signer.name, signer.key) if signer else (name, key)
    builder = x509.CertificateBuilder().issuer_name(issuer).subject_name(name).public_key(key.public_key())
    builder = builder.not_valid_before(now + days[0] * DAY).not_valid_after(now + days[1] * DAY)
    for extension in (*extensions, *critical):
        builder = builder.add_extension(extension, critical=extension in critical)
    digest = None if isinstance(signer_key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    signed = builder.serial_number(number).sign(signer_key, digest, rsa_padding=pss)
    return Made(name, key, signed.public_bytes(Encoding.DER), signer_key)


def root(*extensions, **options):
    return make(None, CA, *extensions, **options)


def leaf(signer, *extensions, names=(), **options):
    return make(signer, x509.SubjectAlternativeName([HERE, *names]), *extensions, **options)


def rewritten(made, *, serial=None, version_1=False, sha1=False, extension=""):
    """Return a certificate that ``cryptography`` refuses to make."""
    version, number, algorithm, *rest = fields(fields(made.der)[0])
    if extension:
        rest[-1] = der(0xA3, der(48, *fields(fields(rest[-1])[0]), der(48, bytes.fromhex(extension))))
    algorithm = der(48, der(6, bytes.fromhex("2a8648ce3d0401"))) if sha1 else algorithm
    signed = der(48, b"" if version_1 else version, der(2, serial) if serial else number, algorithm, *rest)
    signature = made.signer_key.sign(signed, ec.ECDSA(hashes.SHA1() if sha1 else hashes.SHA256()))
    return replace(made, der=der(48, signed, algorithm, der(3, b"\0", signature)))


@cache
def rsa_key(bits):
    return rsa.generate_private_key(65537, bits)


# Each of these functions returns the trusted certificates, and those that the peer sends.


def below(authority, *extensions, **options):
    return [authority], [leaf(authority, *extensions, **options)]


def through(authority, *extensions, own=(), **options):
    middle = make(authority, *extensions, **options)
    return [authority], [leaf(middle, *own), middle]


def rotation(signer, also_sent=()):
    old = root()
    authorities = [old, root(name=old.name), root(name=old.name)]
    return authorities[:2], [leaf(authorities[signer]), *(authorities[at] for at in also_sent)]


def renewal(*, trusts_old=False, sends_old=False):
    old = root(days=EXPIRED)
    serial = x509.load_der_x509_certificate(old.der).serial_number
    own = leaf(old, x509.AuthorityKeyIdentifier(None, [x509.DirectoryName(old.name)], serial))
    return [old] * trusts_old + [root(name=old.name, key=old.key)], [own] + [old] * sends_old


def limited(name, permitted=None, excluded=None):
    constraints = x509.NameConstraints(permitted and [permitted], excluded and [excluded])
    return below(root(critical=[constraints]), names=[name])


def with_policy(own):
    def policy(number):
        return x509.CertificatePolicies([x509.PolicyInformation(x509.ObjectIdentifier(number), None)])

    return through(root(), CA, x509.PolicyConstraints(0, None), policy("1.2.3"), own=[policy(own)])


def with_raw(extension):
    return [ca := root()], [rewritten(leaf(ca), extension=extension)]


def with_salt(size):
    return below(root(key=rsa_key(2048)), pss=padding.PSS(padding.MGF1(hashes.SHA256()), size))


NO_CA_WITH_LENGTH = "0603551d13 0405 3003 020100"
ONLY_ENCRYPTS = x509.KeyUsage(False, False, True, True, False, False, False, False, False)
FOR_MAIL = x509.ExtendedKeyUsage([Usage.EMAIL_PROTECTION])
ACCEPTED = {
    "usual": lambda: below(root()),
    "the subject of its authority": lambda: below(ca := root(), name=ca.name),
    "the same, sent with it": lambda: ([ca := root()], [leaf(ca, name=ca.name), ca]),
    "one subject three times": lambda: through(ca := root(), CA, name=ca.name),
    "the old of two authorities": lambda: rotation(0),
    "the new of two authorities": lambda: rotation(1),
    "the new one, sent with the old": lambda: rotation(1, [0]),
    "the new one, sent with both": lambda: rotation(1, [0, 1]),
    "a renewed authority": renewal,
    "renewed, beside the expired one": lambda: renewal(trusts_old=True),
    "renewed, sent with the expired one": lambda: renewal(sends_old=True),
    "another key identifier": lambda: below(
        root(x509.SubjectKeyIdentifier(b"a")), x509.AuthorityKeyIdentifier(b"b", None, None)
    ),
    "an intermediate": lambda: through(root(), CA),
    "a trusted intermediate": lambda: below(make(root(), CA)),
    "itself trusted": lambda: ([own := leaf(root())], [own]),
    "a root of version 1": lambda: below(rewritten(make(None), version_1=True)),
    "a root with SHA-1": lambda: below(rewritten(root(), sha1=True)),
    "serial number 0": lambda: ([ca := rewritten(root(), serial=b"\0")], [rewritten(leaf(ca), serial=b"\0")]),
    "any usage": lambda: below(root(), x509.ExtendedKeyUsage([Usage.ANY_EXTENDED_KEY_USAGE])),
    "a key only for encryption": lambda: below(root(), ONLY_ENCRYPTS, key=rsa_key(2048)),
    "CA:FALSE with a path length": lambda: with_raw(NO_CA_WITH_LENGTH),
    "CA:FALSE written out": lambda: with_raw("0603551d13 0405 3003 010100"),
    "not critical written out": lambda: with_raw("0603551d13 010100 0402 3000"),
    "encipherOnly without keyAgreement": lambda: with_raw("0603551d0f 0404 03020081"),
    "Ed25519": lambda: below(root(key=ed25519.Ed25519PrivateKey.generate())),
    "RSA-PSS": lambda: with_salt(32),
    "an unknown extension": lambda: below(root(), UNKNOWN),
    "a permitted name": lambda: limited(DNS("a.Corp"), DNS("corp")),
    "a permitted address": lambda: limited(DNS("a"), x509.IPAddress(ip_network("127.0.0.0/8"))),
    "a permitted URI": lambda: limited(URI("spiffe://a.corp/b"), URI(".corp")),
    "a permitted mailbox": lambda: limited(MAIL("a@corp"), MAIL("a@corp")),
    "the required policy": lambda: with_policy("1.2.3"),
}
REFUSED = {
    "a stranger": lambda: ([root()], [leaf(ca := root()), ca]),
    "a third authority of that name": lambda: rotation(2),
    "the third one, sent with it": lambda: rotation(2, [2]),
    "self-signed with the authority's name": lambda: ([ca := root()], [leaf(None, CA, name=ca.name)]),
    "a stranger before a good one": lambda: ([ca := root()], [leaf(None), leaf(ca)]),
    "the subject of its authority, expired": lambda: below(ca := root(), name=ca.name, days=EXPIRED),
    "signed by a member of that subject": lambda: through(ca := root(), name=ca.name),
    "an issuer in other letters": lambda: (
        [ca := root()],
        [leaf(replace(ca, name=x509.Name.from_rfc4514_string(ca.name.rfc4514_string().upper())))],
    ),
    "not yet valid": lambda: below(root(), days=EARLY),
    "an expired root": lambda: below(root(days=EXPIRED)),
    "an expired intermediate": lambda: through(root(), CA, days=EXPIRED),
    "itself trusted, expired": lambda: ([own := leaf(None, days=EXPIRED)], [own]),
    "a missing intermediate": lambda: ([ca := root()], [leaf(make(ca, CA))]),
    "an intermediate that is no authority": lambda: through(root(), x509.BasicConstraints(False, None)),
    "an intermediate of version 1": lambda: (
        [ca := root()],
        [leaf(middle := rewritten(make(ca), version_1=True)), middle],
    ),
    "an intermediate with only a path length": lambda: (
        [ca := root()],
        [leaf(middle := rewritten(leaf(ca), extension=NO_CA_WITH_LENGTH)), middle],
    ),
    "another RSA key of that name": lambda: (
        [ca := root(key=rsa_key(2048))],
        [leaf(replace(ca, key=rsa_key(1024)))],
    ),
    "another type of key of that name": lambda: ([ca := root(key=rsa_key(2048))], [leaf(root(name=ca.name))]),
    "a root that is no authority": lambda: below(make(None, UNKNOWN)),
    "a root that may not sign": lambda: below(root(ONLY_ENCRYPTS)),
    "too long": lambda: through(make(None, x509.BasicConstraints(True, 0)), CA),
    "too long, with one name": lambda: through(
        ca := make(None, x509.BasicConstraints(True, 0)), CA, name=ca.name
    ),
    "another usage": lambda: below(root(), FOR_MAIL),
    "a root for another usage": lambda: below(root(FOR_MAIL)),
    "an intermediate for another usage": lambda: through(root(), CA, FOR_MAIL),
    "an unknown critical extension": lambda: below(root(), critical=[UNKNOWN]),
    "the same in the root": lambda: below(root(critical=[UNKNOWN])),
    "a critical key identifier": lambda: below(root(), critical=[x509.SubjectKeyIdentifier(b"a")]),
    "SHA-1": lambda: ([ca := root()], [rewritten(leaf(ca), sha1=True)]),
    "a negative serial number": lambda: ([ca := root()], [rewritten(leaf(ca), serial=b"\xff")]),
    "an unusual salt": lambda: with_salt(20),
    "an unusual curve": lambda: through(root(), CA, key=ec.generate_private_key(ec.SECP256K1())),
    "a malformed URI": lambda: below(root(), names=[URI("https://a..b/")]),
    "a name that is not permitted": lambda: limited(DNS("acorp"), DNS("corp")),
    "the parent of the permitted names": lambda: limited(DNS("corp"), DNS(".corp")),
    "an excluded name": lambda: limited(DNS("a.CORP"), None, DNS("corp")),
    "an excluded name with a dot": lambda: limited(DNS("a.corp."), None, DNS("corp")),
    "a wildcard over an excluded name": lambda: limited(DNS("*.corp"), None, DNS("a.corp")),
    "an address that is not permitted": lambda: limited(DNS("a"), x509.IPAddress(ip_network("::/0"))),
    "an excluded address": lambda: limited(DNS("a"), None, x509.IPAddress(ip_network("127.0.0.0/8"))),
    "an excluded URI": lambda: limited(URI("spiffe://a.corp:1/b"), None, URI("corp")),
    "another mailbox": lambda: limited(MAIL("b@corp"), MAIL("a@corp")),
    "a critical constraint of subjects": lambda: limited(DNS("a"), None, x509.DirectoryName(root().name)),
    "another policy": lambda: with_policy("1.2.4"),
}
ONLY_GO_ACCEPTS = {
    "a short RSA key": lambda: below(root(), key=rsa_key(1024)),
    "a root with a short RSA key": lambda: below(root(key=rsa_key(1024))),
}
CASES = ACCEPTED | REFUSED | ONLY_GO_ACCEPTS
