"""The names for which an authority may sign (RFC 5280 section 4.2.1.10), by the rules of Go."""

import re
from contextlib import suppress
from ipaddress import ip_address
from typing import Final
from urllib.parse import urlsplit

from cryptography import x509

KINDS: Final = (x509.DNSName, x509.IPAddress, x509.RFC822Name, x509.UniformResourceIdentifier)
"""Go ignores other kinds of names."""
_DOMAIN: Final = re.compile(r"([!-\-/-~]+(\.[!-\-/-~]+)*)?")
"""Printable characters, and no empty label."""
_MAILBOX: Final = re.compile(r"[\w!#-'*+/=?^`{-~-]+(\.[\w!#-'*+/=?^`{-~-]+)*@([^@]+)", re.ASCII)
_NOT_IN_URI: Final = re.compile(r"[\x00-\x1f\x7f]|%(?![0-9a-fA-F]{2})|^:")


def all_of(constraints: x509.NameConstraints) -> list[x509.GeneralName]:
    return [*(constraints.permitted_subtrees or ()), *(constraints.excluded_subtrees or ())]


def check_form(constraints: x509.NameConstraints) -> None:
    """Raise ValueError if a constraint is malformed."""
    for one in all_of(constraints):
        text = one.value
        if not isinstance(text, str):
            continue
        is_domain = text != "." and _DOMAIN.fullmatch(text.removeprefix(".")) is not None
        is_uri_with_address = isinstance(one, x509.UniformResourceIdentifier) and _is_address(text)
        is_bad_mailbox = isinstance(one, x509.RFC822Name) and "@" in text and not _MAILBOX.fullmatch(text)
        if not is_domain or is_uri_with_address or is_bad_mailbox:
            raise ValueError(f"failed to parse constraint {text!r}")


def host_of(uri: str) -> str:
    """Return the host of a URI, which may be "". Raises ValueError."""
    parts = urlsplit(uri)
    host, _ = parts.hostname or "", parts.port  # the port must be a number
    if _NOT_IN_URI.search(uri) or not _DOMAIN.fullmatch(host):
        raise ValueError(f"cannot parse URI {uri!r}")
    return host


def allows(constraints: x509.NameConstraints, name: x509.GeneralName) -> bool:
    """Return whether a certificate below an authority may have a name. Each kind has its own constraints."""
    permitted = [one.value for one in constraints.permitted_subtrees or () if type(one) is type(name)]
    excluded = [one.value for one in constraints.excluded_subtrees or () if type(one) is type(name)]
    if isinstance(name, x509.IPAddress):
        is_excluded = any(name.value in network for network in excluded)
        return not is_excluded and (not permitted or any(name.value in network for network in permitted))
    domain = _domain_of(name).lower()
    if not domain or not _DOMAIN.fullmatch(domain):
        return False

    def covers(constraint: str) -> bool:
        if isinstance(name, x509.RFC822Name) and "@" in constraint:
            user, _, host = constraint.partition("@")
            return (user, host.lower()) == (name.value.partition("@")[0], domain)
        constraint = constraint.lower()
        return constraint in ("", domain) or domain.endswith("." + constraint.removeprefix("."))

    parent = domain.partition(".")[2]
    if domain.startswith("*") and any(one.lower().partition(".")[2] == parent for one in excluded):
        return False  # the wildcard would also stand for an excluded name
    return not any(map(covers, excluded)) and (not permitted or any(map(covers, permitted)))


def _domain_of(name: x509.GeneralName) -> str:
    if isinstance(name, x509.RFC822Name):
        mailbox = _MAILBOX.fullmatch(name.value)
        return mailbox[2] if mailbox else ""
    if isinstance(name, x509.UniformResourceIdentifier):
        host = host_of(name.value)
        return "" if _is_address(host) else host
    return str(name.value)


def _is_address(text: str) -> bool:
    with suppress(ValueError):
        ip_address(text)
        return True
    return False
