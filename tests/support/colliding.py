"""Finds dictionaries and sets that a client can make slow.

The hash of a number is the number itself, so a client can choose thousands of numbers that collide. Each
search then compares most of them. The hashes of bytes and strings are random.
"""

import gc


def count_predictable_hashes(root: object) -> int:
    """Return how many keys consist only of numbers, in the dictionaries and sets that ``root`` refers to."""
    count, seen, waiting = 0, set(), [root]
    while waiting:
        found = waiting.pop()
        if id(found) in seen or callable(found):  # classes and functions lead to the whole program
            continue
        seen.add(id(found))
        if isinstance(found, dict | set | frozenset):
            count += sum(map(_is_predictable, found))
        waiting += gc.get_referents(found)
    return count


def _is_predictable(key: object) -> bool:
    return all(map(_is_predictable, key)) if isinstance(key, tuple) else isinstance(key, int | float)
