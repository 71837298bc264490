"""Remove secrets from logs and output: passwords in URLs, secret keys of age, and values of secret flags.

The logger passes every text through ``without_credentials``, so code that logs need not do it.
"""

import re
from collections.abc import Sequence
from typing import Final

HIDDEN: Final = "<hidden>"
_SECRET_FLAGS: Final = frozenset({
    "discovery-user", "discovery-password", "discovery-auth-token",
    "user", "password", "auth-jwt-token", "new-user-password", "dest-user", "dest-password",
})  # fmt: skip
"""Flags of the member and of kvorumctl whose values are secret."""
_ADDRESS_FLAGS: Final = frozenset({"discovery-proxy", "discovery-endpoints"})
"""Flags whose values are URLs that need no scheme."""

_CREDENTIALS: Final = re.compile(r".*@(?=[\w\[])", re.DOTALL)
"""Matches everything up to the last ``@`` that a host follows."""
_AGE_SECRET: Final = re.compile(r"(AGE-(?:SECRET-KEY|PLUGIN)-)[\w-]{20,}", re.IGNORECASE)
_RECIPIENT_FLAG: Final = "archive-recipient"
_PUBLIC_KEYS: Final = re.compile(r"(age1[0-9a-z]{58},?)*")
"""Any other value of that flag may be a secret key of some kind."""


def without_credentials(text: str) -> str:
    """Replace user names and passwords in URLs by ``xxxxx``, as Go redacts them, and secret keys of age."""
    text = _AGE_SECRET.sub(r"\1xxxxx", text)
    if "://" not in text or "@" not in text:
        return text
    first, *others = text.split("://")
    return "://".join([first, *map(_hidden, others)])


def _hidden(part: str) -> str:
    found = _CREDENTIALS.match(part)  # match, because search takes quadratic time
    return part if found is None else f"xxxxx@{part[found.end() :]}"


def shown_value(flag: str, text: str) -> str:
    """Return the value of a flag as it may be logged."""
    if flag in _SECRET_FLAGS or (flag == _RECIPIENT_FLAG and not _PUBLIC_KEYS.fullmatch(text)):
        return HIDDEN
    return without_credentials(f"://{text}")[3:] if flag in _ADDRESS_FLAGS else without_credentials(text)


def without_secrets(arguments: Sequence[str]) -> list[str]:
    """Return a copy of a command line that may be logged or shown to clients."""
    shown: list[str] = []
    flag_before = ""
    for argument in arguments:
        name, equals, value = argument.partition("=")
        flag = name.lstrip("-") if name.startswith("-") and not flag_before else ""
        if flag and equals:
            shown.append(name + equals + shown_value(flag, value))
        else:
            shown.append(shown_value(flag_before, argument))
        flag_before = (
            flag if flag in {*_SECRET_FLAGS, *_ADDRESS_FLAGS, _RECIPIENT_FLAG} and not equals else ""
        )
    return shown
