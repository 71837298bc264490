"""Signed tokens: JSON Web Tokens (RFC 7519) with the claims ``username``, ``revision`` and ``exp``.

Any member with the key can verify them, so no member stores them. They cannot be revoked before they expire.
Requests for keys are refused if the token has an older revision of users and roles. As in etcd, calls that
need the role root are not, because each of them may change that revision. All signature methods of etcd are
supported. Each member uses one method, and rejects tokens that were signed by another method. Source of
behaviour: etcd ``server/auth/jwt.go``, ``options.go``.
"""

import math
import warnings
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final, final

import jwt
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey, EllipticCurvePublicKey
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey, RSAPublicKey
from cryptography.x509 import load_pem_x509_certificate
from jwt.warnings import InsecureKeyLengthWarning

from kvorum.base.duration import parse_duration
from kvorum.base.limits import MAX_JWT_BYTES, VERIFIED_JWTS
from kvorum.errors import UNKNOWN, known_error
from kvorum.state.auth.identity import Identity
from kvorum.state.auth.tokens import TokenOptionsError

ERR_VERIFY_ONLY: Final = known_error(UNKNOWN, "auth: token signing attempted with verify-only key")

DEFAULT_TTL_SECONDS: Final = 300.0
"""Lifetime of a token if the options have none (etcd ``DefaultTTL``)."""
KNOWN_OPTIONS: Final = frozenset({"sign-method", "pub-key", "priv-key", "ttl"})

_MAX_REVISION: Final = 1 << 63

_PRIVATE: Final[Mapping[str, type]] = {
    "RS": RSAPrivateKey, "PS": RSAPrivateKey, "ES": EllipticCurvePrivateKey, "Ed": Ed25519PrivateKey,
}  # fmt: skip
_PUBLIC: Final[Mapping[str, type]] = {
    "RS": RSAPublicKey, "PS": RSAPublicKey, "ES": EllipticCurvePublicKey, "Ed": Ed25519PublicKey,
}  # fmt: skip
METHODS: Final = frozenset(
    {f"{family}{bits}" for family in ("RS", "PS", "ES", "HS") for bits in (256, 384, 512)} | {"EdDSA"}
)
_CURVES: Final = {"ES256": "secp256r1", "ES384": "secp384r1", "ES512": "secp521r1"}


@final
@dataclass(frozen=True, eq=False)
class JwtKeys:
    """The keys that sign and verify tokens.

    ``signing`` is None if only the public key is known. ``weak`` means that a key is shorter than its method
    requires.
    """

    method: str
    signing: jwt.Key | None
    verifying: jwt.Key
    weak: bool

    def __repr__(self) -> str:
        return f"JwtKeys({self.method})"


def make_keys(
    method: str, public_pem: bytes, private_pem: bytes, paths: Sequence[str] = ("pub-key", "priv-key")
) -> JwtKeys:
    """Return the keys of a signature method from the contents of the key files.

    One of the two files may be empty. The HS methods use the content of the private key's file, which need
    not be PEM. ``paths`` are for errors.

    Raises:
        TokenOptionsError: the method is unknown, or a key is missing, invalid, of another kind, or does not
            match the other one. The text contains no part of the keys.
    """
    if method not in METHODS:
        raise TokenOptionsError("auth: invalid auth signature method")
    family = method[:2]
    if family == "HS":
        if not private_pem:
            raise TokenOptionsError("auth: missing key data")
        return _tested(method, private_pem, private_pem)
    private: Any = (
        _load(paths[1], serialization.load_pem_private_key, private_pem, None) if private_pem else None
    )
    public: Any = _load(paths[0], _load_public, public_pem) if public_pem else None
    _check_kind(method, private, public)
    if private is None:
        verifying = public
    else:
        verifying = private.public_key()
        if public is not None and _der(public) != _der(verifying):
            raise TokenOptionsError("auth: public and private keys don't match")
    curve = _CURVES.get(method)
    if curve is not None and verifying.curve.name != curve:
        raise TokenOptionsError(f"auth: the key's curve is not that of {method}")
    return _tested(method, private, verifying)


def _tested(method: str, private: Any, public: Any) -> JwtKeys:
    """Bind the keys to their method and sign once, so that unusable keys are detected now."""
    try:
        signing = None if private is None else jwt.Key.load(private, method)
        verifying = jwt.Key.load(public, method)
        is_weak = verifying.Algorithm.check_key_length(verifying.prepared) is not None
        if is_weak:
            warnings.simplefilter("ignore", InsecureKeyLengthWarning)  # the caller reports it once
        if signing is not None:
            jwt.encode({}, signing)
    except jwt.PyJWTError, ValueError, TypeError:
        raise TokenOptionsError(f"auth: the key cannot be used for {method}") from None
    return JwtKeys(method, signing, verifying, is_weak)


def _check_kind(method: str, private: object, public: object) -> None:
    if private is None and public is None:
        raise TokenOptionsError("auth: missing key data")
    if private is not None and not isinstance(private, _PRIVATE[method[:2]]):
        raise TokenOptionsError(f"auth: the private key cannot be used for {method}")
    if public is not None and not isinstance(public, _PUBLIC[method[:2]]):
        raise TokenOptionsError(f"auth: the public key cannot be used for {method}")


def _load(path: str, load: Callable[..., Any], *arguments: Any) -> Any:
    try:
        return load(*arguments)
    except ValueError, TypeError, UnsupportedAlgorithm:
        raise TokenOptionsError(f"auth: a key file has no valid PEM key: {path}") from None


def _load_public(pem: bytes) -> Any:
    if b"BEGIN CERTIFICATE" in pem:
        return load_pem_x509_certificate(pem).public_key()
    return serialization.load_pem_public_key(pem)


def _der(public: Any) -> bytes:
    form = serialization.PublicFormat.SubjectPublicKeyInfo
    encoded: bytes = public.public_bytes(serialization.Encoding.DER, form)
    return encoded


def parse_ttl(options: Mapping[str, str]) -> float:
    """Return the lifetime of tokens in seconds.

    Raises:
        TokenOptionsError: ``ttl`` is not a duration.
    """
    text = options.get("ttl", "")
    try:
        return parse_duration(text) / 1e9 if text else DEFAULT_TTL_SECONDS
    except ValueError:
        raise TokenOptionsError("auth: the ttl is not a duration") from None


@final
class JwtTokens:
    """Signed tokens. ``keys`` may be replaced at any time; ``wall_clock`` returns seconds since 1970."""

    is_logged = False

    def __init__(self, keys: JwtKeys, ttl_seconds: float, wall_clock: Callable[[], float]) -> None:
        self._ttl_seconds: Final = ttl_seconds
        self._wall_clock: Final = wall_clock
        self._all_valid_from = 0
        self._valid_from: Final[dict[str, int]] = {}
        """Only calls for keys compare a token's revision, so a leaked one would keep its other rights."""
        self.keys = keys

    @property
    def keys(self) -> JwtKeys:
        return self._keys

    @keys.setter
    def keys(self, keys: JwtKeys) -> None:
        self._keys, self._keys_since = keys, self._wall_clock()

    def identify(self, token: str, revision: int) -> Identity | None:
        """Return the token's user, with the revision at which the token was issued; None if it is invalid."""
        try:
            identity, not_before, expires_at = _verify(self._keys, token)
        except jwt.PyJWTError, ValueError, TypeError, RecursionError:
            return None
        if identity.revision < max(self._all_valid_from, self._valid_from.get(identity.username, 0)):
            return None
        now = self._wall_clock()
        return None if now >= expires_at or now < not_before else identity

    def owner_of(self, token: str) -> str:
        found = self.identify(token, 0)
        return "" if found is None else found.username

    def is_foreign(self, token: str) -> bool:
        """Return whether a token has a wrong signature, and is too new to be from before a change of keys."""
        with suppress(jwt.PyJWTError, ValueError, TypeError, RecursionError, OverflowError):
            try:
                _verify(self._keys, token)
            except jwt.InvalidSignatureError, jwt.InvalidAlgorithmError:
                expires_at = jwt.decode(token, options={"verify_signature": False}).get("exp", math.inf)
                return bool(expires_at - self._ttl_seconds >= self._keys_since)
        return False

    def index_of(self, token: str) -> int:
        """Return 0: signed tokens have no log index."""
        return 0

    def assign(self, username: str, revision: int, prefix: str, index: int) -> str:
        """Sign a token.

        Raises:
            EtcdError: ERR_VERIFY_ONLY.
        """
        keys = self.keys
        if keys.signing is None:
            raise ERR_VERIFY_ONLY
        expires_at = int(self._wall_clock() + self._ttl_seconds)
        claims = {"username": username, "revision": revision, "exp": expires_at}
        return jwt.encode(claims, keys.signing)

    def invalidate_user(self, username: str, revision: int = 0) -> None:
        """Refuse a user's tokens from before an auth revision."""
        self._valid_from[username] = revision

    def invalidate_all(self, revision: int = 0) -> None:
        """Refuse all tokens from before an auth revision."""
        self._all_valid_from = max(self._all_valid_from, revision)


_VERIFY_BY_HAND: Final[Any] = dict.fromkeys(
    ("verify_exp", "verify_nbf", "verify_iat", "verify_aud", "verify_iss"), False
)
"""``identify`` compares the times itself, with the given clock."""


@lru_cache(VERIFIED_JWTS)
def _verify(keys: JwtKeys, token: str) -> tuple[Identity, float, float]:
    """Return the user of a token, and the times between which it is valid. Raises if it is not signed so.

    A signature takes longer to verify than the rest of a request, so the result is cached. It depends only on
    the arguments: each use compares the times with the clock, and new keys are another object.
    """
    if len(token) > MAX_JWT_BYTES:
        raise ValueError("the token is too long")
    claims = jwt.decode(token, keys.verifying, [keys.method], options=_VERIFY_BY_HAND)
    not_before, expires_at = claims.get("nbf", -math.inf), claims.get("exp", math.inf)
    username: Any = claims.get("username")
    given: Any = claims.get("revision")
    if not all(map(_is_number, (expires_at, not_before, claims.get("iat", 0), given))):
        raise ValueError("a claim is not a number")
    if not isinstance(username, str) or not 0 <= given < _MAX_REVISION:
        raise ValueError("the token names no user")
    return Identity(username, int(given)), not_before, expires_at


def _is_number(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)
