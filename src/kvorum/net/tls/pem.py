"""PEM files as people save them, and clean copies for OpenSSL, which is stricter. Format: RFC 7468.

A file may have byte order marks, blank lines, indentation, any line ends, and text between its blocks. It may
be UTF-16, as PowerShell writes it.
"""

import base64
import json
import os
import re
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Final, NamedTuple, final

from kvorum.runtime.system.memory_file import memory_file

_BLOCK: Final = re.compile(
    rb"(?:^|(?<=-----))[ \t]*-----BEGIN ([A-Z0-9 #]+)-----(?>(.*?)-----)END \1-----",
    re.MULTILINE | re.DOTALL,
)
_BEGINNING: Final = re.compile(rb"(?:^|(?<=-----))[ \t]*-----BEGIN|^-{1,5}(?:B|BE|BEG|BEGI)?\Z", re.MULTILINE)
"""The first line of a block, or what is left of it at the end of a file."""
_ENCODED: Final = re.compile(rb"(?:^|(?<=-----))[ \t\"']*LS0tLS1CRUdJTi", re.MULTILINE)
"""``-----BEGIN`` in Base64, as in a secret of Kubernetes."""
_LINE_BYTES: Final = 64


@final
class Block(NamedTuple):
    kind: str
    der: bytes

    @property
    def text(self) -> bytes:
        """The block as OpenSSL writes it."""
        body = base64.b64encode(self.der).decode()
        lines = (body[at : at + _LINE_BYTES] for at in range(0, len(body), _LINE_BYTES))
        return "\n".join((f"-----BEGIN {self.kind}-----", *lines, f"-----END {self.kind}-----\n")).encode()


def blocks_of(data: bytes) -> list[Block]:
    """Return the blocks of a file. As in Go, one that is damaged or commented out is skipped."""
    blocks = []
    for kind, body in _BLOCK.findall(_plain(data)):
        if b"Proc-Type: 4,ENCRYPTED" in body:
            blocks.append(Block("ENCRYPTED PRIVATE KEY", b""))
            continue
        with suppress(ValueError):
            blocks.append(Block(kind.decode(), base64.b64decode(b"".join(body.split()), validate=True)))
    return blocks


def damage_of(data: bytes) -> str:
    """Return why `blocks_of` lacks a part of a file, or "" if nothing shows that."""
    text = _plain(data)
    if not text.strip():
        return "the file is empty"
    if _ENCODED.search(text):
        return "the file has PEM data that is still encoded in Base64; decode it with base64 -d"
    begun, complete = len(_BEGINNING.findall(text)), len(blocks_of(data))
    if begun > complete:
        return f"the file is truncated or damaged: only {complete} of its {begun} PEM blocks can be read"
    return ""


def _plain(data: bytes) -> bytes:
    text = data.decode(json.detect_encoding(data), "replace")  # the text between blocks may be any bytes
    return text.replace("\ufeff", "").replace("\r", "\n").encode()


def text_of(blocks: Sequence[Block]) -> bytes:
    """Return a clean file with these blocks."""
    return b"".join(block.text for block in blocks)


@contextmanager
def as_file(data: bytes) -> Iterator[str]:
    """Yield the path of a file with these bytes, because Python's ``ssl`` reads only files. Raises OSError.

    On Linux the file is in memory. Elsewhere it is in a temporary directory that only this user may enter.
    """
    with ExitStack() as stack:
        path = ""
        with suppress(OSError):
            descriptor = memory_file("pem")
            stack.callback(os.close, descriptor)
            path = f"/proc/self/fd/{descriptor}"
        if not os.path.exists(path):
            path = os.path.join(stack.enter_context(tempfile.TemporaryDirectory()), "pem")
        with open(path, "wb") as file:
            file.write(data)
        yield path
