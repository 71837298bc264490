"""``get``, ``put``, ``del``, ``compaction``: build requests from flags and words, and print the responses.

``txn.py`` uses the same functions for the lines of a transaction. Source of behaviour: etcdctl
``command/{get,put,del,compaction}_command.go``.
"""

import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from kvorum.base.golang import quote
from kvorum.base.key_range import prefix_end
from kvorum.config.flags import BOOL, INT, STRING, Flag
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.cli.arguments import parse_number
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_BAD_FEATURE, EXIT_ERROR, CtlError
from kvorum.tools.ctl.as_etcdctl import Idiom, allows
from kvorum.tools.ctl.session import Session

type Words = Sequence[bytes]
type Params = Mapping[str, Any]
type ReadValue = Callable[[], bytes]

_ORDERS: Final = {
    "": pb.RangeRequest.NONE,
    "ASCEND": pb.RangeRequest.ASCEND,
    "DESCEND": pb.RangeRequest.DESCEND,
}
_TARGETS: Final = {
    "": pb.RangeRequest.KEY,
    "CREATE": pb.RangeRequest.CREATE,
    "KEY": pb.RangeRequest.KEY,
    "MODIFY": pb.RangeRequest.MOD,
    "VALUE": pb.RangeRequest.VALUE,
    "VERSION": pb.RangeRequest.VERSION,
}
_PAGE_KEYS: Final = 1000
_ONE_OR_TWO: Final = "{} command needs one argument as key and an optional argument as range_end"
_ONE_WITH_RANGE: Final = "too many arguments, only accept one argument when `--prefix` or `--from-key` is set"
_RANGE_WARNING: Final = (
    "Warning: Keys between {} and {} will be deleted. Please interrupt the command within next 2 seconds to"
    " cancel. You can provide `--range` flag to avoid the delay.\n"
)
_RANGE_WARNING_SECONDS: Final = 2
_PUT_ARGUMENTS: Final = "put command needs 1 argument and input from stdin or 2 arguments"
CONSISTENCY: Final = Flag("consistency", STRING, "l", "l: linearizable, s: serializable")
GET_FLAGS: Final = [
    CONSISTENCY,
    Flag("order", STRING, "", "ASCEND or DESCEND"),
    Flag("sort-by", STRING, "", "CREATE, KEY, MODIFY, VALUE or VERSION"),
    Flag("limit", INT, "0", "maximum number of keys"),
    Flag("prefix", BOOL, "false", "get all keys with this prefix"),
    Flag("from-key", BOOL, "false", "get this key and all after it"),
    Flag("rev", INT, "0", "get the keys at this revision"),
    Flag("keys-only", BOOL, "false", "omit the values"),
    Flag("count-only", BOOL, "false", "get the number of keys (with -w fields)"),
    Flag("print-value-only", BOOL, "false", "omit the keys (with -w simple)"),
    Flag("min-create-rev", INT, "0", "omit keys created before this revision"),
    Flag("max-create-rev", INT, "0", "omit keys created after this revision"),
    Flag("min-mod-rev", INT, "0", "omit keys last changed before this revision"),
    Flag("max-mod-rev", INT, "0", "omit keys last changed after this revision"),
    Flag("stream", BOOL, "false", "get the keys in parts, which suits many or large ones"),
]
PUT_FLAGS: Final = [
    Flag("lease", STRING, "0", "lease to attach, in hexadecimal"),
    Flag("prev-kv", BOOL, "false", "print the previous key-value"),
    Flag("ignore-value", BOOL, "false", "keep the value"),
    Flag("ignore-lease", BOOL, "false", "keep the lease"),
]
DEL_FLAGS: Final = [
    Flag("prefix", BOOL, "false", "delete all keys with this prefix"),
    Flag("prev-kv", BOOL, "false", "print the deleted key-values"),
    Flag("from-key", BOOL, "false", "delete this key and all after it"),
    Flag("range", BOOL, "false", "delete the keys up to RANGE_END at once, not after two seconds"),
]
COMPACTION_FLAGS: Final = [
    Flag("physical", BOOL, "false", "wait until the old revisions are deleted from disk")
]


def text_of(word: bytes) -> str:
    return word.decode("utf-8", "surrogateescape")


def texts_of(words: Words, count: int, problem: str) -> list[str]:
    """Return the words as text. Raises CtlError unless there are ``count``."""
    if len(words) != count:
        raise CtlError(EXIT_BAD_ARGUMENTS, problem)
    return [text_of(word) for word in words]


def is_serializable(params: Params) -> bool:
    """Return whether ``--consistency`` permits any member to answer alone. Raises CtlError."""
    if params["consistency"] not in ("l", "s"):
        raise CtlError(EXIT_BAD_FEATURE, f"unknown consistency flag {quote(params['consistency'])}")
    return bool(params["consistency"] == "s")


def key_range(words: Words, params: Params) -> tuple[bytes, bytes]:
    """Return key and range_end of ``<key> [range_end]`` with ``--prefix`` and ``--from-key``."""
    key = words[0]
    if len(words) > 1:
        if params["prefix"] or params["from_key"]:
            raise CtlError(EXIT_BAD_ARGUMENTS, _ONE_WITH_RANGE)
        return key, words[1]
    if params["prefix"] and key:
        return key, prefix_end(key) or b"\0"
    if params["prefix"] or params["from_key"]:
        return key or b"\x00", b"\x00"
    return key, b""


def refuse_empty_prefix(prefix: bytes, action: str) -> None:
    """Raise CtlError for an empty prefix, which is what an unset variable gives."""
    if not prefix and not allows(Idiom.EMPTY_PREFIX):
        problem = f"the prefix is empty, so this would {action} all keys"
        raise CtlError(EXIT_BAD_ARGUMENTS, f'{problem}; to ask for that, write "" --from-key instead')


def key_pages(
    read: Callable[[pb.RangeRequest], pb.RangeResponse],
    prefix: bytes,
    revision: int = 0,
    *,
    keys_only: bool = False,
) -> Iterator[pb.RangeResponse]:
    """Yield the keys with a prefix, some at a time, all at one revision: 0 for the current one."""
    key, range_end = prefix or b"\0", prefix_end(prefix) or b"\0"
    request = pb.RangeRequest(
        key=key, range_end=range_end, limit=_PAGE_KEYS, revision=revision, keys_only=keys_only
    )
    while True:
        page = read(request)
        request.revision = request.revision or page.header.revision
        yield page
        if not page.more:
            return
        if not page.kvs or page.kvs[-1].key < request.key:
            raise CtlError(EXIT_ERROR, "the member has sent other keys than requested")
        request.key = page.kvs[-1].key + b"\0"


def _no_two_ranges(params: Params) -> None:
    if params["prefix"] and params["from_key"]:
        raise CtlError(
            EXIT_BAD_ARGUMENTS, "`--prefix` and `--from-key` cannot be set at the same time, choose one"
        )


def range_request(words: Words, params: Params) -> pb.RangeRequest:
    """Return the request of ``get``. Raises CtlError."""
    if not words:
        raise CtlError(EXIT_BAD_ARGUMENTS, _ONE_OR_TWO.format("get"))
    _no_two_ranges(params)
    if params["keys_only"] and params["count_only"]:
        raise CtlError(
            EXIT_BAD_ARGUMENTS, "`--keys-only` and `--count-only` cannot be set at the same time, choose one"
        )
    serializable = is_serializable(params)
    key, range_end = key_range(words, params)
    order, target = _ORDERS.get(params["order"].upper()), _TARGETS.get(params["sort_by"].upper())
    if order is None:
        raise CtlError(EXIT_BAD_FEATURE, f"bad sort order {params['order']}")
    if target is None:
        raise CtlError(EXIT_BAD_FEATURE, f"bad sort target {params['sort_by']}")
    if target == pb.RangeRequest.KEY and order == pb.RangeRequest.ASCEND:
        order = pb.RangeRequest.NONE  # this is the default order
    return pb.RangeRequest(
        key=key,
        range_end=range_end,
        limit=params["limit"],
        revision=max(0, params["rev"]),
        sort_order=order,
        sort_target=target,
        serializable=serializable,
        keys_only=params["keys_only"],
        count_only=params["count_only"],
        **_revisions(params, "create"),
        **_revisions(params, "mod"),
    )


def _revisions(params: Params, kind: str) -> dict[str, int]:
    """Return the bounds of the revision ``kind``. Raises CtlError if there is nothing between them."""
    low, high = (max(0, params[f"{bound}_{kind}_rev"]) for bound in ("min", "max"))
    if high and low > high:
        name = f"{kind.capitalize()}Rev"
        raise CtlError(EXIT_BAD_FEATURE, f"getMin{name}(={low}) > getMax{name}(={high})")
    return {f"min_{kind}_revision": low, f"max_{kind}_revision": high}


def put_request(words: Words, params: Params, read_value: ReadValue) -> pb.PutRequest:
    """Return the request of ``put``. Calls ``read_value`` if no value is given. Raises CtlError."""
    if not words:
        raise CtlError(EXIT_BAD_ARGUMENTS, _PUT_ARGUMENTS)
    value = b""
    if params["ignore_value"]:
        if len(words) > 1:
            raise CtlError(EXIT_BAD_ARGUMENTS, "put command needs only 1 argument when 'ignore-value' is set")
    elif len(words) > 1:
        value = words[1]
    else:
        value = read_value()
        if not value:
            raise CtlError(EXIT_BAD_ARGUMENTS, _PUT_ARGUMENTS)
    return pb.PutRequest(
        key=words[0],
        value=value,
        lease=parse_lease(params["lease"]),
        prev_kv=params["prev_kv"],
        ignore_value=params["ignore_value"],
        ignore_lease=params["ignore_lease"],
    )


def parse_lease(text: str, what: str = "lease ID") -> int:
    """Parse a lease ID in hexadecimal. Raises CtlError."""
    try:
        return parse_number(text, 16)
    except ValueError as error:
        raise CtlError(EXIT_BAD_ARGUMENTS, f"bad {what} ({error}), expecting ID in Hex") from None


def delete_request(words: Words, params: Params) -> pb.DeleteRangeRequest:
    """Return the request of ``del``. Raises CtlError."""
    if not 1 <= len(words) <= 2:
        raise CtlError(EXIT_BAD_ARGUMENTS, _ONE_OR_TWO.format("del"))
    _no_two_ranges(params)
    key, range_end = key_range(words, params)
    if params["prefix"]:
        refuse_empty_prefix(words[0], "delete")
    if len(words) == 2 and not params["range"]:
        sys.stderr.write(_RANGE_WARNING.format(*map(quote, words)))
        time.sleep(_RANGE_WARNING_SECONDS)
    return pb.DeleteRangeRequest(key=key, range_end=range_end, prev_kv=params["prev_kv"])


def run_get(session: Session, words: Words, params: Params) -> None:
    request = range_request(words, params)
    if params["stream"]:
        response = pb.RangeResponse()
        for part in session.stream("KV/RangeStream", request, pb.RangeStreamResponse):
            response.MergeFrom(part.range_response)
    else:
        response = session.range(request)
    printer = session.printer
    if params["count_only"] and printer.format != "fields":
        raise CtlError(EXIT_BAD_ARGUMENTS, "--count-only is only for `--write-out=fields`")
    if params["print_value_only"]:
        if printer.format != "simple":
            raise CtlError(EXIT_BAD_ARGUMENTS, "print-value-only is only for `--write-out=simple`")
        printer.value_only = True
    printer.answer(response)


def run_put(session: Session, words: Words, params: Params) -> None:
    request = put_request(words, params, session.streams.read)
    session.printer.answer(session.call("KV/Put", request, pb.PutResponse))


def run_del(session: Session, words: Words, params: Params) -> None:
    request = delete_request(words, params)
    session.printer.answer(session.call("KV/DeleteRange", request, pb.DeleteRangeResponse))


def run_compaction(session: Session, words: Words, params: Params) -> None:
    (text,) = texts_of(words, 1, "compaction command needs 1 argument")
    try:
        revision = parse_number(text, 10)
    except ValueError as error:
        raise CtlError(EXIT_ERROR, str(error)) from None
    request = pb.CompactionRequest(revision=revision, physical=params["physical"])
    session.call("KV/Compact", request, pb.CompactionResponse)
    session.printer.line(f"compacted revision {revision}")
