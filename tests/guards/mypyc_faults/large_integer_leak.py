"""CPyTagged_Str and CPyTagged_AsciiBytes leak a reference to each integer of 2**62 or more."""

import sys


def show(number: int) -> tuple[str, str, bytes]:
    return str(number), f"id {number}", b"%d" % number


def references(numbers: list[int]) -> int:
    return sys.getrefcount(numbers[0])


def main() -> None:
    numbers = [int("9223372036854775807")]
    before = references(numbers)
    assert show(numbers[0]) == ("9223372036854775807", "id 9223372036854775807", b"9223372036854775807")
    leaked = references(numbers) - before
    assert leaked == 0, f"{leaked} references leaked"
