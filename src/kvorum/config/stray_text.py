"""Finds comments, quotes, spaces and invisible characters that a file of settings has left in a value.

systemd keeps a comment at the end of a line, and ``docker --env-file`` also keeps quotes, whereas a shell
drops both. The value is still used as it is, as in etcd, except for the directories of a new member
(``ignored.py``).
"""

import re
from collections.abc import Iterator, Mapping
from typing import Final

from kvorum.config.typos import invisible_character

_QUOTE: Final = "[\"'\u2018\u2019\u201c\u201d\u201e]"
_PASSWORD_NAME: Final = re.compile("password|secret|user", re.IGNORECASE)
_FINDINGS: Final = (
    # systemd drops the spaces after a closing quote, so a comment can follow the value directly.
    (r"#|\s;|;\s", r"\s[#;]|#\s", "seems to contain a comment", "put comments on lines of their own"),
    (rf"^{_QUOTE}|{_QUOTE}$", rf"^{_QUOTE}.*{_QUOTE}$", "has literal quotes", "remove them"),
    (r"^\s|\s$", r"^\s|\s$", "begins or ends with a space or a line break", "remove it"),
)
"""A pattern, a narrower one for text that may have any character, the finding, and the remedy."""


def stray_text_warnings(values: Mapping[str, object], prefix: str = "") -> Iterator[str]:
    """Yield a warning for each such value. It has the name after ``prefix``, but no part of the value."""
    for name, value in values.items():
        texts = [part for part in (value if isinstance(value, tuple) else [value]) if isinstance(part, str)]
        is_password = bool(_PASSWORD_NAME.search(name))
        if not is_password and (found := invisible_character("".join(texts))):
            yield f"{prefix}{name} contains {found}; that counts as a part of the value, so remove it"
        elif problem := stray_text(*texts, is_free_text=is_password):
            yield f"{prefix}{name} {problem}"


def stray_text(*texts: str, is_free_text: bool) -> str:
    """Return the first finding with its remedy, or "" if there is none."""
    for usual, in_free_text, finding, remedy in _FINDINGS:
        if any(re.search(in_free_text if is_free_text else usual, text) for text in texts):
            return f"{finding}; that counts as a part of the value, so {remedy}"
    return ""
