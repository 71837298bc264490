"""The transactions of the builder: their form in calls, and the call that runs one.

``when`` has comparisons, and ``then`` and ``otherwise`` have steps. Numbers are strings, as they were typed.
"""

import operator
import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Final, Literal, final

from kvorum.base.golang import MAX_INT64
from kvorum.client import (
    Delete,
    DeleteResult,
    EtcdError,
    Get,
    KeyValues,
    Operation,
    PermissionDeniedError,
    Put,
    Txn,
    exists,
    prefix,
)
from kvorum.client.keys import intended
from kvorum.client.operations import Comparison, Subject
from kvorum.console import limits
from kvorum.console.calls import Answer, CallArguments, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.pages.keys.tree import previewed
from kvorum.diagnosis.key_changes import is_too_large

type _Target = Literal["value", "version", "create_revision", "mod_revision", "lease"]
_TARGETS: Final[tuple[_Target, ...]] = ("value", "version", "create_revision", "mod_revision", "lease")
_RELATIONS: Final[dict[str, Callable[[Any, Any], Any]]] = {
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
}
_RESPONSE_TOO_LARGE: Final = re.compile(rf"trying to send message larger|vs\. {limits.RESPONSE_BYTES}\)")
"""The errors of the member and of the client. The transaction may have run."""


@final
@dataclass(frozen=True, slots=True)
class DraftComparison:
    """A comparison for a key, or for each key with a prefix."""

    target: _Target
    key: bytes
    is_prefix: bool
    relation: str
    operand: bytes | int

    def comparison(self) -> Comparison:
        subject = Subject[bytes | int](prefix(self.key) if self.is_prefix else self.key, self.target)
        comparison: Comparison = _RELATIONS[self.relation](subject, self.operand)
        return comparison

    def proves_existence(self, key: bytes, outcome: bool) -> bool | None:
        """Return whether a key exists if this comparison has an outcome, or None if that does not follow."""
        if self.is_prefix or self.key != key:
            return None
        if outcome != (self.target != "value" and _RELATIONS[self.relation](0, self.operand)):
            return True  # a missing key has the other outcome
        tests_zero = self.target not in ("value", "lease") and self.operand == 0 and self.relation != "<"
        return False if tests_zero else None


@final
@dataclass(frozen=True, slots=True)
class DraftStep:
    """A put, get or delete."""

    action: str
    key: bytes
    is_prefix: bool = False
    limit: int = 0
    value: bytes = b""
    lease: int = 0
    keeps_lease: bool = False
    may_create: bool = False
    """Whether a key whose lease is kept may be missing. A member refuses such a put, so it is nested."""

    def operation(self) -> Operation:
        if self.action == "put":
            put = Put(self.key, self.value, self.lease, keep_lease=self.keeps_lease)
            return Txn([exists(self.key)], [put], [Put(self.key, self.value)]) if self.may_create else put
        keys = prefix(self.key) if self.is_prefix else self.key
        return Get(keys, self.limit) if self.action == "get" else Delete(intended(keys))


@final
class Draft:
    """The transaction of a call. Raises ConsoleError if it is invalid."""

    def __init__(self, call: CallArguments) -> None:
        self.when: Final = [_comparison(row) for row in call.objects("when", limits.TRANSACTION_ROWS)]
        self.then: Final = self._steps(call, "then")
        self.otherwise: Final = self._steps(call, "otherwise")
        parts = [part for one in self.when for part in (one.key, one.operand) if isinstance(part, bytes)]
        parts += (part for step in self.then + self.otherwise for part in (step.key, step.value))
        if sum(map(len, parts)) > limits.TRANSACTION_BYTES:
            raise ConsoleError("invalid", f"the keys and values exceed {limits.TRANSACTION_BYTES} bytes")

    def _steps(self, call: CallArguments, branch: str) -> list[DraftStep]:
        steps = [_step(row) for row in call.objects(branch, limits.TRANSACTION_ROWS)]
        return [self._keeping_lease(step, branch == "then") if step.keeps_lease else step for step in steps]

    def _keeping_lease(self, step: DraftStep, outcome: bool) -> DraftStep:
        """Return the simplest put that keeps the lease, given what the comparisons say about its key."""
        known = self.when if outcome or len(self.when) == 1 else []  # of several, any one may be false
        proofs = {one.proves_existence(step.key, outcome) for one in known}
        if False in proofs:
            return replace(step, keeps_lease=False)
        return replace(step, may_create=True not in proofs)


def _comparison(row: CallArguments) -> DraftComparison:
    target = row.choice("target", _TARGETS)
    operand: bytes | int
    if target == "value":
        operand = row.data("value")
    elif target == "lease":
        operand = row.hex_id("lease", signed=True)
    else:
        operand = _decimal(row, "number", 0, MAX_INT64)
    return DraftComparison(target, *_keys(row), row.choice("relation", _RELATIONS), operand)


def _step(row: CallArguments) -> DraftStep:
    action = row.choice("action", ("put", "get", "delete"))
    if action == "put":
        keeps_lease = row.flag("keeps_lease")
        lease = row.hex_id("lease", signed=True) if "lease" in row else 0
        return DraftStep(action, row.key(), value=row.data("value"), lease=lease, keeps_lease=keeps_lease)
    key, is_prefix = _keys(row)
    limit = _decimal(row, "limit", 1, limits.TRANSACTION_KEYS) if is_prefix and action == "get" else 0
    return DraftStep(action, key, is_prefix, limit)


def _keys(row: CallArguments) -> tuple[bytes, bool]:
    return (row.data("key"), True) if row.flag("is_prefix") else (row.key(), False)


def _decimal(row: CallArguments, name: str, least: int, most: int) -> int:
    if re.fullmatch("[0-9]{1,19}", digits := row.text(name)) and least <= int(digits) <= most:
        return int(digits)
    raise ConsoleError("invalid", f"the {name} is not between {least} and {most}")


async def run(call: PageCall) -> Answer:
    """Run a transaction once. Return whether it has ``succeeded``, and the ``results`` of that branch."""
    draft = Draft(call)
    try:
        done = await call.client.txn(
            [one.comparison() for one in draft.when],
            [step.operation() for step in draft.then],
            [step.operation() for step in draft.otherwise],
        )
    except EtcdError as error:
        if _RESPONSE_TOO_LARGE.search(error.message):
            raise ConsoleError("uncertain", error.message) from None
        is_refused = is_too_large(error) or isinstance(error, PermissionDeniedError)
        if is_refused and any(step.may_create for step in draft.then + draft.otherwise):
            error.message += (
                "; to keep a lease, a put reads its key and has its value twice, so try the lease None"
            )
        raise
    results = [_result(one, len(done.results)) for one in done.results]
    return {"succeeded": done.succeeded, "revision": done.revision, "results": results}


def _result(result: object, steps: int) -> Answer:
    """Describe the result of a step. All ``steps`` share the bytes of one page."""
    if isinstance(result, DeleteResult):
        return {"deleted": result.deleted}
    if not isinstance(result, KeyValues):
        return {}
    rows, size = [], 0
    for kv in result:
        size += len(kv.key) + limits.PREVIEW_BYTES
        if size > limits.PAGE_BYTES // steps:
            break
        rows.append(previewed(kv) | {"key": kv.key})
    return {"rows": rows, "count": result.total}
