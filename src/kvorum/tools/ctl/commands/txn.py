"""``txn``: run a transaction that is read from standard input.

The input has three blocks, each followed by an empty line: comparisons (``mod("key") > "0"``), operations to
run if all comparisons are true, and operations to run otherwise (``put key value``, ``get key --prefix``,
``del key``). Source of behaviour: etcdctl ``command/txn_command.go``.

Input that ends before the last empty line may have been cut off, and is refused.
"""

import codecs
from collections.abc import Callable, Iterator
from typing import Final

from kvorum.base.golang import MAX_INT64, MIN_INT64, GoSyntaxError, quote, unquote
from kvorum.config.flags import BOOL, Flag
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.cli.arguments import CommandNode, find_command, parse, values_of
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_INVALID_INPUT, CtlError
from kvorum.tools.ctl.commands import keys
from kvorum.tools.ctl.line_words import QUOTING, split_words
from kvorum.tools.ctl.session import Session

type ReadLine = Callable[[], bytes]

_COMPARES, _SUCCESS, _FAILURE = range(3)
_BLOCKS: Final = ("conditions", "success requests", "failure requests")
_RESULTS: Final = {
    "=": pb.Compare.EQUAL,
    "!=": pb.Compare.NOT_EQUAL,
    ">": pb.Compare.GREATER,
    "<": pb.Compare.LESS,
}
_NUMBERS: Final = {
    "ver": (pb.Compare.VERSION, "version"),
    "version": (pb.Compare.VERSION, "version"),
    "c": (pb.Compare.CREATE, "create_revision"),
    "create": (pb.Compare.CREATE, "create_revision"),
    "m": (pb.Compare.MOD, "mod_revision"),
    "mod": (pb.Compare.MOD, "mod_revision"),
}

TXN_FLAGS: Final = [Flag("interactive", BOOL, "false", "prompt for each block", short="i")]


def read_transaction(read_line: ReadLine, prompt: Callable[[str], None]) -> pb.TxnRequest:
    """Parse the lines of a transaction.

    Args:
        read_line: Returns the next line with its newline. A line without a newline is the end of the input.
        prompt: Called before each block with its description.

    Raises:
        CtlError: A line is invalid, with etcdctl's text, or the input is incomplete.
    """
    request = pb.TxnRequest()
    prompt("compares:")
    request.compare.extend(map(parse_compare, _block(read_line, _COMPARES)))
    prompt("success requests (get, put, del):")
    request.success.extend(map(parse_operation, _block(read_line, _SUCCESS)))
    prompt("failure requests (get, put, del):")
    request.failure.extend(map(parse_operation, _block(read_line, _FAILURE)))
    return request


def _block(read_line: ReadLine, block: int) -> Iterator[str]:
    """Yield the lines of a block."""
    has_lines = False
    while True:
        raw = read_line()
        if block == _COMPARES and not has_lines:
            if raw.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
                raise CtlError(EXIT_INVALID_INPUT, "the transaction is in UTF-16; save it as UTF-8")
            raw = raw.removeprefix(codecs.BOM_UTF8)
        line = raw.decode("utf-8", "surrogateescape").strip()
        if not raw.endswith(b"\n"):
            if b"\r" in raw[:-1]:
                raise CtlError(EXIT_INVALID_INPUT, "the lines end with CR alone; save them with LF or CRLF")
            raise _incomplete(block, is_within_line=bool(raw))
        if not line:
            return
        has_lines = True
        yield line


def _incomplete(block: int, *, is_within_line: bool) -> CtlError:
    """Return the error for input that ends in a block."""
    problem = f"the input ends before the empty line that follows the {_BLOCKS[block]}"
    missing = ("three empty lines", "two empty lines", "an empty line")[block]
    if is_within_line:
        problem = f"the input ends within a line of the {_BLOCKS[block]}"
        missing = f"a line break and {missing}"
    return CtlError(
        EXIT_INVALID_INPUT,
        f"{problem}, so it may have been cut off, and nothing was executed; if it is complete, add {missing}",
    )


def parse_compare(line: str) -> pb.Compare:
    """Parse the comparison ``target("key") op "value"``. Raises CtlError."""
    target, bracket, rest = line.partition("(")
    if not bracket:
        raise CtlError(EXIT_INVALID_INPUT, f"malformed comparison: {line}")
    key, result, value = _scan(line, target, rest)
    compare = pb.Compare(key=_bytes(key))
    if target in ("val", "value"):
        compare.target, compare.value = pb.Compare.VALUE, _bytes(value)
    elif target == "lease":
        compare.target, compare.lease = pb.Compare.LEASE, _number(line, value, 16)
    elif target in _NUMBERS:
        compare.target, name = _NUMBERS[target]
        setattr(compare, name, _number(line, value, 10))
    else:
        raise CtlError(EXIT_INVALID_INPUT, f"malformed comparison: {line} (unknown target {target})")
    if result not in _RESULTS:
        raise CtlError(EXIT_INVALID_INPUT, f"malformed comparison: {line} (unknown operator {result})")
    compare.result = _RESULTS[result]
    return compare


def _scan(line: str, target: str, rest: str) -> tuple[str, str, str]:
    """Parse ``"key") op "value"`` like Go's ``Sscanf("%q) %s %q")``."""
    found = ["", "", ""]
    try:
        rest = rest.lstrip(" \t")
        found[0], end = unquote(rest)
        rest = rest[end:]
        if not rest.startswith((") ", ")\t")):
            raise GoSyntaxError(line)
        found[1], _, rest = rest[1:].lstrip(" \t").partition(" ")
        rest = rest.lstrip(" \t")
        found[2], end = unquote(rest)
    except GoSyntaxError:
        key, result, value = found
        got = f"{target}({quote(key)}) {result} {quote(value)}"
        raise CtlError(EXIT_INVALID_INPUT, f"malformed comparison: {line}; got {got}") from None
    if rest[end:]:
        raise CtlError(EXIT_INVALID_INPUT, f"malformed comparison: {line} (text after the value); {QUOTING}")
    return found[0], found[1], found[2]


def _number(line: str, text: str, base: int) -> int:
    digits = text[1:] if text[:1] in ("+", "-") else text
    if digits.isascii() and digits.isalnum():
        try:
            number = int(text, base)
        except ValueError:
            number = MAX_INT64 + 1
        if MIN_INT64 <= number <= MAX_INT64:
            return number
    raise CtlError(EXIT_INVALID_INPUT, f"invalid txn compare request: {line}")


_OPERATIONS: Final = CommandNode(
    "txn",
    list,
    [
        CommandNode("get", lambda: keys.GET_FLAGS, words="KEY [RANGE_END]"),
        CommandNode("put", lambda: keys.PUT_FLAGS, words="KEY VALUE"),
        CommandNode("del", lambda: keys.DEL_FLAGS, words="KEY [RANGE_END]"),
    ],
)


def parse_operation(line: str) -> pb.RequestOp:
    """Parse the operation on one line. Raises CtlError."""
    words = split_words(line)
    if len(words) < 2:
        raise CtlError(EXIT_INVALID_INPUT, f"invalid txn compare request: {line}")
    try:
        command, path, rest = find_command(words, _OPERATIONS, "txn")
        parsed = parse(rest, command)
        params = values_of(parsed.flags, command.options)
    except CtlError as error:
        cause = f" ({error.message})" if error.code == EXIT_BAD_ARGUMENTS else ""
        raise CtlError(EXIT_INVALID_INPUT, f"invalid txn request: {line}{cause}") from None
    raw = [_bytes(word) for word in parsed.words]
    if parsed.help:
        path = []
    if path == ["get"]:
        return pb.RequestOp(request_range=keys.range_request(raw, params))
    if path == ["put"]:
        # Standard input contains the transaction, so no value can be read from it.
        return pb.RequestOp(request_put=keys.put_request(raw, params, lambda: b""))
    if path == ["del"]:
        return pb.RequestOp(request_delete_range=keys.delete_request(raw, params))
    raise CtlError(EXIT_INVALID_INPUT, f"invalid txn request: {line}")


def run_txn(session: Session, words: keys.Words, params: keys.Params) -> None:
    """Read a transaction, commit it and print the result."""
    printer = session.printer
    session.ask_password_before_data()

    def prompt(text: str) -> None:
        if params["interactive"]:
            printer.line(text)
            printer.writer.flush()

    request = read_transaction(session.streams.read_line, prompt)
    if session.streams.read_waiting().strip():
        problem = "the input goes on after the third block; check for an empty line too many"
        raise CtlError(EXIT_INVALID_INPUT, f"{problem}; nothing was executed")
    printer.answer(session.call("KV/Txn", request, pb.TxnResponse))


def _bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
