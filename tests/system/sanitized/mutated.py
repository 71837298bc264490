"""Writes what each parser makes of mutated inputs. The arguments are the seed, their number, and the file."""

import random
import sys
from collections import deque
from collections.abc import Iterator
from functools import cache

from google.protobuf.message import Message

from kvorum.proto import wire
from kvorum.runtime import out_of_memory
from tests.system.sanitized.parsers import PARSERS

# Compiled integers change their representation at 2**62, and fixed-width fields end at the other powers.
NUMBERS = [(1 << bits) + offset for bits in (0, 7, 8, 16, 31, 32, 62, 63, 64) for offset in (-1, 0)]
PIECES = [
    *(wire.varint(number % (1 << 64)) for number in NUMBERS),
    *((number % (1 << 64)).to_bytes(8, order) for number in NUMBERS for order in ("big", "little")),
    *(f"{sign}{number}".encode() for number in NUMBERS for sign in ("", "-")),
    *rb"% %00 %ff & = ; / /../ { } [ ] , : null 1e400 0.5 \ud800 \" ".split(),
    *(b"\r\n", b"\0", b"\xff" * 11, b"\xc3\xa9", b"\xf0\x9f\x98\x80", b"\xed\xa0\x80"),
]


def mutate(data, choose):
    for _ in range(choose.choice((1, 1, 1, 2, 4))):
        at = choose.randrange(len(data) + 1)
        piece, size = choose.choice(PIECES), choose.randrange(1, 9)
        flipped = bytes(byte ^ (1 << size - 1) for byte in data[at : at + 1])
        changes = (
            (flipped, 1),
            (choose.randbytes(1), 1),
            (piece, len(piece)),
            (piece, choose.randrange(2)),
            (b"", size),
            (data[choose.randrange(at + 1) : at], 0),
            (b"", len(data)),
        )
        ((inserted, removed),) = choose.choices(changes, (4, 3, 3, 3, 1, 1, 1))
        data = data[:at] + inserted + data[at + removed :]
    return data


def plain(value):
    """Return a value in built-in types. Compiled objects have neither ``__dict__`` nor ``__slots__``."""
    if value is None or isinstance(value, (int, float, str, bytes)):
        return value
    if isinstance(value, (bytearray, memoryview)):
        return bytes(value)
    if isinstance(value, Message):
        return value.SerializeToString(deterministic=True)
    if isinstance(value, dict):
        return plain(list(value.items()))
    if isinstance(value, (list, tuple, deque, Iterator)):
        return [plain(item) for item in value]
    return {name: plain(getattr(value, name, None)) for name in _fields(type(value))}


@cache
def _fields(kind):
    names = {*dir(kind), *getattr(kind, "__annotations__", ())}
    return sorted(name for name in names if name[0] != "_" and not callable(getattr(kind, name, None)))


def outcome(parse, data):
    try:
        return f"returns {plain(parse(data))!a}"
    except Exception as error:
        # The interpreter and mypyc word these differently.
        text = "" if type(error) in (IndexError, OverflowError) else str(error)
        return f"raises {type(error).__name__} {text!a}"


def main(seed, count, path):
    out_of_memory._PROBE_BYTES = 0  # each refused message allocates this, which is slow with the sanitizer
    with open(path, "w") as file:
        print("interpreted" if wire.__file__.endswith(".py") else "compiled", file=file)
        for name, (parse, samples) in PARSERS.items():
            choose = random.Random(f"{seed} {name}")
            for _ in range(int(count)):
                data = mutate(choose.choice(samples), choose)
                print(name, data.hex() or "-", outcome(parse, data), file=file, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
