"""The keys of a configuration file, and the setting of each. A dot separates a section from its key.

The keys are the fields of etcd's ``embed.Config`` from 3.4 to 3.7. Most have the name of a flag. A test
compares this table with ``tests/facts/config_keys.csv``.
"""

from collections.abc import Iterator, Mapping
from typing import Final
lazy from difflib import get_close_matches

from kvorum.config.flag_table import DOCUMENTED

_ON_BOTH_PORTS: Final = (
    "cert-file", "key-file", "client-cert-file", "client-key-file", "client-cert-auth", "trusted-ca-file",
    "auto-tls",
)  # fmt: skip
_CLIENT: Final = "discovery-config.client"


def keys_of_port(port: str) -> dict[str, str]:
    """Return the setting of each TLS key for ``client`` or ``peer``."""
    flag_prefix = "peer-" if port == "peer" else ""
    section, fields = f"{port}-transport-security", f"{port.title()}TLSInfo"
    return {
        # Go's own name is the key of a field without a tag. etcd overwrites most others with the section.
        f"{fields}.CRLFile": f"{port}-crl-file",
        f"{fields}.AllowedCN": f"{port}-cert-allowed-cn",
        f"{fields}.AllowedHostname": f"{port}-cert-allowed-hostname",
        **{f"{section}.{key}": flag_prefix + key for key in _ON_BOTH_PORTS},
        f"{section}.allowed-cn": f"{port}-cert-allowed-cn",
        f"{section}.allowed-hostname": f"{port}-cert-allowed-hostname",
        f"{section}.skip-client-san-verification": f"{port}-skip-client-san-verification",
    }


_IRREGULAR: Final = {
    **keys_of_port("client"),
    **keys_of_port("peer"),
    "discovery-config.token": "discovery-token",
    **{
        f"{_CLIENT}.{key}": f"discovery-{key}"
        for key in ("endpoints", "dial-timeout", "request-timeout", "keepalive-time", "keepalive-timeout")
    },
    **{
        f"{_CLIENT}.secure.{key}": f"discovery-{key}"
        for key in ("cert", "key", "cacert", "server-name", "insecure-transport", "insecure-skip-tls-verify")
    },
    f"{_CLIENT}.auth.username": "discovery-user",
    f"{_CLIENT}.auth.password": "discovery-password",
    f"{_CLIENT}.auth.token": "discovery-auth-token",
    "socket-options.reuse-port": "socket-reuse-port",
    "socket-options.reuse-address": "socket-reuse-address",
    "experimental-snapshot-catch-up-entries": "experimental-snapshot-catchup-entries",
}

KEYS: Final[Mapping[str, str]] = {flag.name: flag.name for flag in DOCUMENTED} | _IRREGULAR
"""The setting of each key. If a file has two keys of one setting, the later one counts."""

ETCDS_KEYS: Final[Mapping[str, str]] = {name: key for key, name in _IRREGULAR.items()}
"""etcd's key for each setting whose name etcd ignores in a file."""


def _spellings_of_port(port: str) -> Iterator[tuple[str, str]]:
    for name in (*keys_of_port(port).values(), "peer-ca-file" if port == "peer" else "ca-file"):
        for typed in (name, name.removeprefix(f"{port}-")):
            if (key := f"{port}-transport-security.{typed}") not in KEYS:
                yield key, name


OTHER_SPELLINGS: Final[Mapping[str, str]] = dict((*_spellings_of_port("client"), *_spellings_of_port("peer")))
"""The names of a port's flags inside its section, as in etcd's old samples and the guides that copy them.

etcd 3.7 ignores them, so they only add what the keys of `KEYS` have not set.
"""

KEYS_WITHOUT_EFFECT: Final[Mapping[str, str]] = {
    "grpc-additional-server-options": "only a Go program can set them",
    f"{_CLIENT}.max-request-bytes": "the messages of discovery are small",
    f"{_CLIENT}.max-recv-bytes": "the messages of discovery are small",
}

SECTIONS: Final = (
    "client-transport-security", "peer-transport-security", "ClientTLSInfo", "PeerTLSInfo", "socket-options",
    "discovery-config", _CLIENT, f"{_CLIENT}.secure", f"{_CLIENT}.auth",
)  # fmt: skip

_FOLDED: Final = {key.lower(): key for key in (*KEYS, *OTHER_SPELLINGS, *KEYS_WITHOUT_EFFECT, *SECTIONS)}


def known_key(typed: str) -> str:
    """Return the key or section that is typed in any case, or "" if there is none."""
    return _FOLDED.get(typed.lower(), "")


def nearest_key(typed: str) -> str:
    """Return the known key that an unknown one most resembles."""
    folded = typed.lower().replace("_", "-").removeprefix("etcd-")
    last = folded.rpartition(".")[2]
    if last in KEYS and last not in ETCDS_KEYS:  # it is indented by mistake
        return last
    key = _FOLDED[get_close_matches(folded, _FOLDED.keys() - OTHER_SPELLINGS.keys(), n=1, cutoff=0)[0]]
    return ETCDS_KEYS.get(key, key)
