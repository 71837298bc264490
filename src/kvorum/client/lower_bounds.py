"""Transactions with ``value(keys) >= bound``, which etcd's protocol cannot express.

The protocol has ``==``, ``!=``, ``<`` and ``>``. The other comparisons become ``<`` or ``>`` with the
neighbour of their bound, but a value has no next smaller one: ``a``, ``az``, ``azz`` and so on all precede
``b``. So the client reads the smallest value, decides the comparison, and wraps the transaction in another
one, whose conditions hold only while that decision is right. If they fail, it begins again.
"""

from collections.abc import Sequence

from kvorum.client import limits
from kvorum.client.errors import ConflictError
from kvorum.client.keys import KeyRange
from kvorum.client.operations import Comparison, Operation, Txn, missing, mod_revision, value
from kvorum.client.recipes.transaction import pause_after_conflict
from kvorum.client.results import TxnResult
from kvorum.errors import ABORTED
lazy from kvorum.client.asynchronous import AsyncClient


async def execute(client: AsyncClient, txn: Txn) -> TxnResult:
    """Execute a transaction that has such comparisons, atomically."""
    for attempt in range(1, limits.TRANSACTION_ATTEMPTS + 1):
        guards: list[Comparison] = []
        decided = await _decided(client, txn, guards)
        guarded = await client.txn(when=guards, then=[decided])
        if guarded:
            (result,) = guarded.results
            assert isinstance(result, TxnResult)
            return result
        await pause_after_conflict(attempt)
    raise ConflictError(ABORTED, "other clients have changed a value compared with >= in each attempt")


async def _decided(client: AsyncClient, txn: Txn, guards: list[Comparison]) -> Txn:
    """Return the transaction without such comparisons, and add the conditions under which it is the same.

    The members evaluate the comparisons of nested transactions before any write, as they do the guards.
    """

    async def branch(operations: Sequence[Operation]) -> list[Operation]:
        return [await _decided(client, one, guards) if isinstance(one, Txn) else one for one in operations]

    when = []
    for comparison in txn.when:
        keys = KeyRange(comparison.message.key, comparison.message.range_end)
        if not comparison.or_equal:
            when.append(comparison)
        elif not await _is_at_least(client, keys, comparison.message.value, guards):
            when.append(value(keys) < b"")  # never true
    return Txn(when, await branch(txn.then), await branch(txn.otherwise))


async def _is_at_least(client: AsyncClient, keys: KeyRange, bound: bytes, guards: list[Comparison]) -> bool:
    """Decide one comparison. Its guards tolerate as many changes of the keys as they can."""
    found = await client.range(keys, limit=1, sort_by="value")
    if not found:
        guards.append(missing(keys))
        return False
    smallest = found[0]
    if smallest.value < bound:
        guards.append(value(smallest.key) < bound)
        return False
    if smallest.value > bound:
        guards.append(value(keys) > bound)
        return True
    guards.append(value(smallest.key) == bound)
    if keys.end:
        guards.append(mod_revision(keys) <= found.revision)
    return True
