"""The warning for ``delete("jobs/")`` and the like, where ``prefix("jobs/")`` was meant.

It is no error, because a correct program that deletes ``pages/about/`` twice makes the same call on the same
data. The check runs in the background, so it cannot delay a call or change its outcome.
"""

import asyncio
import logging
from contextlib import suppress
from typing import Final

from kvorum.client import limits
from kvorum.client.errors import EtcdError, PermissionDeniedError
from kvorum.client.keys import Keys, prefix
from kvorum.client.operations import Delete, Get, Txn, missing
from kvorum.client.results import DeleteResult, KeyValues, TxnResult
from kvorum.client.transport.session import ClientSession
from kvorum.proto import rpc_pb2 as pb

_LOGGER: Final = logging.getLogger(__name__)
CLOSING_SECONDS: Final = 1.0
"""How long ``close`` waits for a check, because a short script would end before its warning."""


def check_prefix(session: ClientSession, keys: Keys) -> None:
    """Begin the check for a call that has not found its key. The spelling only selects what is looked up."""
    if isinstance(keys, str) and keys.endswith(("/", "*")) and session.checks_prefixes:
        with suppress(RuntimeError):  # a watch can be created outside of an event loop
            task = asyncio.get_running_loop().create_task(_look_below(session, keys))
            session.checks[task] = None
            task.add_done_callback(lambda done: session.checks.pop(done, None))


def check_prefixes(session: ClientSession, txn: Txn, done: TxnResult) -> None:
    """Do the same for each executed operation of a transaction."""
    for operation, result in zip(txn.then if done else txn.otherwise, done.results, strict=False):
        match operation, result:
            case (Get(keys), KeyValues(total=0)) | (Delete(keys), DeleteResult(deleted=0)):
                check_prefix(session, keys)
            case (Txn() as nested, TxnResult() as its_result):
                check_prefixes(session, nested, its_result)


async def _look_below(session: ClientSession, key: str) -> None:
    start = key.rstrip("*")
    request = Txn([missing(key)], [Get(prefix(start), count_only=True)]).message()
    try:
        found = await session.call("KV/Txn", request, pb.TxnResponse, limits.CALL_SECONDS, repeatable=True)
    except (EtcdError, RuntimeError) as error:
        session.checks_prefixes &= not isinstance(error, PermissionDeniedError)  # members log each refusal
        return
    if found.succeeded and found.responses[0].response_range.count and session.checks_prefixes:
        session.checks_prefixes = False
        text = "%r names one key, which is missing, but other keys begin like it. Use prefix(%r) for those"
        _LOGGER.warning(text, key, start)
