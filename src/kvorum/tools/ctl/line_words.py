"""Splits a line of ``txn`` or ``watch --interactive`` into words. Source of behaviour: etcdctl's ``Argify``.

etcdctl skips a quote that is never closed, and begins a new word right after a closing one. Both change the
text that was meant, so they are refused.
"""

import re
from typing import Final

from kvorum.base.golang import GoSyntaxError, unquote
from kvorum.tools.cli.errors import EXIT_INVALID_INPUT, CtlError

_WORD: Final = re.compile(r"""("(?:[^"\\]|\\.)*"|'[^']*'|[^'"\s]\S*)(?!\S)|\S""", re.ASCII)
"""A word that white space follows, or else the quote at which no such word begins."""
QUOTING: Final = 'put double quotes around a word with spaces, and write \\" for a double quote within it'


def split_words(line: str) -> list[str]:
    """Return the words; quoted ones may contain spaces. Raises CtlError for an invalid quotation."""
    words = []
    for found in _WORD.finditer(line):
        word = found[1]
        if word is None:
            problem = f"the quote in column {found.start() + 1} is not closed at the end of a word"
            raise CtlError(EXIT_INVALID_INPUT, f"{problem}; {QUOTING}")
        if word[0] == "'":
            words.append(word[1:-1])
        elif word[0] == '"':
            try:
                words.append(unquote(word)[0])
            except GoSyntaxError:
                raise CtlError(EXIT_INVALID_INPUT, "invalid syntax") from None
        else:
            words.append(word)
    return words
