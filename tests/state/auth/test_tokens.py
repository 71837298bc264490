"""Simple tokens compared with a model; signed tokens with every method; invalid tokens."""

import base64
import json
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import jwt
import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from hypothesis import given
from hypothesis import strategies as st

from kvorum.errors import ERR_AUTH_FAILED, EtcdError
from kvorum.member.tokens import Tokens
from kvorum.state.auth.identity import Identity
from kvorum.state.auth.jwt_tokens import ERR_VERIFY_ONLY, METHODS, JwtTokens, make_keys, parse_ttl
from kvorum.state.auth.tokens import NoTokens, SimpleTokens, TokenOptionsError, parse_token_options
from kvorum.telemetry.logging import Logger

# --- simple -----------------------------------------------------------------------------------------------


class Clock:
    def __init__(self) -> None:
        self.now = 1000.0

    def __call__(self) -> float:
        return self.now


STEPS: Final = st.lists(
    st.one_of(
        st.tuples(st.just("assign"), st.sampled_from("abc"), st.integers(1, 5)),
        st.tuples(st.just("identify"), st.integers(1, 5)),
        st.tuples(st.just("pass"), st.floats(0, 40)),
        st.tuples(st.just("forget"), st.sampled_from("abc")),
        st.tuples(st.just("forget all")),
    ),
    max_size=40,
)


@given(STEPS)
def test_simple_tokens_are_valid_while_in_use(steps: list[tuple[Any, ...]]) -> None:
    clock = Clock()
    tokens = SimpleTokens(clock, 30)
    known: dict[str, tuple[str, float]] = {}
    for step in steps:
        if step[0] == "assign":
            token = tokens.assign(step[1], 3, f"letters{step[2]}", step[2])
            assert token == f"letters{step[2]}.{step[2] - 1}"
            known[token] = (step[1], clock.now + 30)
        elif step[0] == "identify":
            token = f"letters{step[1]}.{step[1] - 1}"
            found = tokens.identify(token, 7)
            if token in known and known[token][1] >= clock.now:
                assert found == Identity(known[token][0], 7)
                known[token] = (known[token][0], clock.now + 30)
            else:
                assert found is None
                known.pop(token, None)
        elif step[0] == "pass":
            clock.now += step[1]
        elif step[0] == "forget":
            tokens.invalidate_user(step[1])
            known = {token: kept for token, kept in known.items() if kept[0] != step[1]}
        else:
            tokens.invalidate_all()
            known.clear()
        assert len(tokens) <= 5


def test_very_many_expired_tokens_are_removed_in_steps() -> None:
    clock = Clock()
    tokens = SimpleTokens(clock, 30)
    for index in range(1000):
        tokens.assign("u", 1, f"p{index}", 1)
    clock.now += 31
    tokens.assign("u", 1, "q", 1)
    assert len(tokens) > 800
    for index in range(20):
        tokens.assign("u", 1, f"r{index}", 1)
    assert len(tokens) == 21


def test_a_report_does_not_prolong_the_life_of_a_token() -> None:
    clock = Clock()
    tokens = SimpleTokens(clock, 30)
    token = tokens.assign("u", 1, "p", 1)
    clock.now += 20
    assert (tokens.owner_of(token), tokens.owner_of("other.0")) == ("u", "")
    clock.now += 20
    assert (tokens.owner_of(token), tokens.identify(token, 1)) == ("", None)


def test_the_least_recently_used_token_is_evicted() -> None:
    tokens = SimpleTokens(Clock(), 30, max_tokens=2)
    first, second = (tokens.assign("u", 1, letters, 7) for letters in "ab")
    assert tokens.identify(first, 1) is not None
    tokens.assign("u", 1, "c", 7)
    assert tokens.identify(second, 1) is None
    assert tokens.identify(first, 1) is not None


@pytest.mark.parametrize(
    ("token", "index"),
    [
        ("abc.12", 13),
        ("abc", 0),
        ("", 0),
        (".", 0),
        ("abc.", 0),
        ("abc.-1", 0),
        ("a.b.3", 0),
        ("abc.18446744073709551614", (1 << 64) - 1),
        ("abc.18446744073709551615", 0),
        ("abc." + "9" * 1000, 0),
        ("abc.\u0663", 0),
    ],
)
def test_a_simple_token_tells_its_log_index(token: str, index: int) -> None:
    assert SimpleTokens(Clock(), 30).index_of(token) == index


def test_members_accept_each_others_numbers() -> None:
    new, old = SimpleTokens(Clock(), 30), SimpleTokens(Clock(), 30, has_old_peers=lambda: True)
    told = [tokens.assign("u", 1, "letters", 7) for tokens in (new, old)]
    assert told == ["letters.6", "letters.7"]
    assert (new.index_of(told[0]), old.index_of(told[1])) == (7, 7)
    assert all(tokens.identify(token, 1) for tokens in (new, old) for token in told)


def test_a_token_without_letters_is_invalid() -> None:
    """While ``--auth-token`` is changed member by member, some of them choose no letters."""
    tokens = SimpleTokens(Clock(), 30)
    token = tokens.assign("root", 1, "", 7)
    assert not any(tokens.identify(guessed, 1) for guessed in (token, "", ".", ".7"))


def test_disabled_tokens_reject_logins() -> None:
    with pytest.raises(EtcdError) as refused:
        NoTokens().assign("u", 1, "", 1)
    assert refused.value == ERR_AUTH_FAILED()
    assert NoTokens().identify("anything", 1) is None


@pytest.mark.parametrize("text", ["jwt,pub-key", "jwt,a=b=c", "jwt,a=1,a=2", "other", "simple,x"])
def test_invalid_options_are_rejected(text: str) -> None:
    with pytest.raises(TokenOptionsError):
        parse_token_options(text)


def test_valid_options_are_parsed() -> None:
    assert parse_token_options("simple") == ("simple", {})
    assert parse_token_options("") == ("", {})
    assert parse_token_options("jwt,pub-key=a,ttl=1m") == ("jwt", {"pub-key": "a", "ttl": "1m"})
    assert parse_ttl({"ttl": "90s"}) == 90
    assert parse_ttl({}) == 300
    with pytest.raises(TokenOptionsError):
        parse_ttl({"ttl": "soon"})


# --- signed -----------------------------------------------------------------------------------------------

_MAKE: Final[dict[str, Callable[[], Any]]] = {
    "RS": lambda: rsa.generate_private_key(65537, 2048),
    "Ed": ed25519.Ed25519PrivateKey.generate,
    "ES256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "ES384": lambda: ec.generate_private_key(ec.SECP384R1()),
    "ES512": lambda: ec.generate_private_key(ec.SECP521R1()),
}
_MADE: Final[dict[str, Any]] = {}


def key_for(method: str) -> Any:
    kind = {"PS": "RS", "RS": "RS", "Ed": "Ed"}.get(method[:2], method)
    if kind not in _MADE:
        _MADE[kind] = _MAKE[kind]()
    return _MADE[kind]


def pems(key: Any) -> tuple[bytes, bytes]:
    """Return a public and a private key in PEM."""
    public = key.public_key().public_bytes(
        serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return public, private


def keys_for(method: str) -> tuple[bytes, bytes]:
    return (b"", b"s" * 64) if method.startswith("HS") else pems(key_for(method))


@pytest.mark.parametrize("method", sorted(METHODS))
@pytest.mark.long
def test_every_method_signs_and_verifies(method: str) -> None:
    clock = Clock()
    public, private = keys_for(method)
    signer = JwtTokens(make_keys(method, b"", private), 60, clock)
    token = signer.assign("alice", 9, "", 5)
    assert jwt.get_unverified_header(token)["alg"] == method
    claims = jwt.decode(token, options={"verify_signature": False})
    assert claims == {"username": "alice", "revision": 9, "exp": 1060}
    assert signer.identify(token, 77) == Identity("alice", 9)
    assert signer.index_of(token) == 0
    if public:
        verifier = JwtTokens(make_keys(method, public, b""), 60, clock)
        assert verifier.identify(token, 77) == Identity("alice", 9)
        with pytest.raises(EtcdError) as refused:
            verifier.assign("alice", 9, "", 5)
        assert refused.value == ERR_VERIFY_ONLY()
    clock.now = 1060
    assert signer.identify(token, 77) is None


def forged(header: dict[str, Any], claims: Any) -> str:
    parts = (json.dumps(part).encode() for part in (header, claims))
    return ".".join(base64.urlsafe_b64encode(part).rstrip(b"=").decode() for part in parts) + "."


GOOD: Final = {"username": "root", "revision": 9, "exp": 2000}


def test_a_token_of_another_method_is_rejected() -> None:
    """This includes "none", and an HMAC with the public key as its secret (CVE-2015-9235)."""
    public, private = keys_for("RS256")
    tokens = JwtTokens(make_keys("RS256", public, private), 60, Clock())
    assert tokens.identify(forged({"alg": "none", "typ": "JWT"}, GOOD), 1) is None
    head, _, _ = forged({"alg": "HS256", "typ": "JWT"}, GOOD).rpartition(".")
    signature = jwt.get_algorithm_by_name("HS256").sign(head.encode(), public)
    assert tokens.identify(f"{head}.{base64.urlsafe_b64encode(signature).decode()}", 1) is None
    assert tokens.identify(jwt.encode(GOOD, jwt.Key.load(key_for("RS256"), "PS256")), 1) is None
    assert tokens.identify(jwt.encode(GOOD, jwt.Key.load(_MAKE["RS"](), "RS256")), 1) is None
    assert tokens.identify(jwt.encode(GOOD, jwt.Key.load(key_for("RS256"), "RS256")), 1) == Identity(
        "root", 9
    )


@pytest.mark.parametrize(
    "claims",
    [
        {"revision": 9, "exp": 2000},
        {"username": "root", "exp": 2000},
        {"username": 5, "revision": 9, "exp": 2000},
        {"username": "root", "revision": "9", "exp": 2000},
        {"username": "root", "revision": True, "exp": 2000},
        {"username": "root", "revision": -1, "exp": 2000},
        {"username": "root", "revision": 1e300, "exp": 2000},
        {"username": "root", "revision": 9, "exp": "2000"},
        {"username": "root", "revision": 9, "exp": 999},
        {"username": "root", "revision": 9, "nbf": 1001},
    ],
)
def test_invalid_claims_are_rejected(claims: dict[str, Any]) -> None:
    """etcd 3.5.1 panicked on a claim of another type."""
    tokens = JwtTokens(make_keys("HS256", b"", b"s" * 64), 60, Clock())
    assert tokens.identify(jwt.encode(claims, jwt.Key.load(b"s" * 64, "HS256")), 1) is None


@given(st.text(max_size=200))
@pytest.mark.long
def test_arbitrary_text_is_rejected(text: str) -> None:
    tokens = JwtTokens(make_keys("HS256", b"", b"s" * 64), 60, Clock())
    assert tokens.identify(text, 1) is None
    assert tokens.identify("x" * 100_000, 1) is None


@pytest.mark.parametrize(
    ("method", "public", "private"),
    [
        ("RS256", b"", b""),
        ("HS256", b"", b""),
        ("XX256", b"<key>", b"<key>"),
        ("", b"", b"<key>"),
        ("RS256", b"no PEM", b""),
        ("RS256", b"", b"no PEM"),
        ("ES256", b"", pems(key_for("ES384"))[1]),
        ("RS256", b"", pems(key_for("ES256"))[1]),
        ("RS256", pems(key_for("EdDSA"))[0], b""),
        ("ES256", pems(ec.generate_private_key(ec.SECP256R1()))[0], pems(key_for("ES256"))[1]),
        ("HS256", b"", pems(key_for("ES256"))[1]),
    ],
)
def test_unusable_keys_are_rejected_without_showing_them(method: str, public: bytes, private: bytes) -> None:
    with pytest.raises(TokenOptionsError) as refused:
        make_keys(method, public, private)
    for pem in (public, private):
        assert not pem or pem.decode() not in str(refused.value)


def test_keys_are_not_shown() -> None:
    keys = make_keys("HS256", b"", b"secret" * 12)
    assert "secret" not in repr(keys)
    assert "secret" not in str(keys)


def test_a_short_key_is_reported_as_weak() -> None:
    with warnings.catch_warnings():
        keys = make_keys("HS256", b"", b"short")
        assert keys.weak
        token = JwtTokens(keys, 60, Clock()).assign("u", 1, "", 1)
        assert JwtTokens(keys, 60, Clock()).identify(token, 1) == Identity("u", 1)
    assert not make_keys("HS256", b"", b"s" * 64).weak


@pytest.mark.parametrize("bits", [1024, 2048])
def test_a_member_that_only_verifies_reports_a_weak_key_too(bits: int) -> None:
    key = rsa.generate_private_key(65537, bits).public_key()
    pem = key.public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    with warnings.catch_warnings():
        assert make_keys("RS256", pem, b"").weak == (bits < 2048)


def test_a_key_is_read_again_when_its_permissions_change(tmp_path: Path) -> None:
    """The member could not read it when it was replaced."""
    key = tmp_path / "key"
    key.write_bytes(b"s" * 64)
    tokens = Tokens(f"jwt,sign-method=HS256,priv-key={key}", Logger([]))
    assert tokens._changed_keys() is None
    key.chmod(0o600 if key.stat().st_mode & 0o077 else 0o640)
    assert tokens._changed_keys() is not None
    assert tokens._changed_keys() is None


@given(st.lists(st.tuples(st.sampled_from(["issue", "pass", "rotate"]), st.integers(0, 40)), max_size=12))
def test_cached_signatures_give_the_results_of_an_uncached_twin(steps):
    """A token that was valid a moment ago expires, and ends with its key."""
    clock, issued = Clock(), []
    secrets = [b"a" * 32, b"b" * 32]
    cached = JwtTokens(make_keys("HS256", b"", secrets[0]), 30, clock)
    for action, number in steps:
        if action == "issue":
            issued.append(cached.assign(f"user{number}", number, "", 0))
            early = {"username": "early", "revision": 1, "nbf": clock.now + number}
            issued.append(jwt.encode(early, cached.keys.signing))
        elif action == "pass":
            clock.now += number
        else:
            cached.keys = make_keys("HS256", b"", secrets[number % 2])
        for token in issued:
            twin = JwtTokens(
                make_keys("HS256", b"", cached.keys.signing.prepared), 30, clock
            )  # new keys are not cached
            assert cached.identify(token, 7) == twin.identify(token, 7)
