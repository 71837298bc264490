"""A slice of bytes that ends before its start raises SystemError. It must be empty."""


def part(data: bytes, start: int, end: int) -> bytes:
    return data[start:end]


def main() -> None:
    assert part(b"abcdef", 3, 2) == b""
