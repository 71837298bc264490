"""How large a transaction may be."""

import re
from contextlib import suppress
from typing import Final

from kvorum.client import AsyncClient, EtcdError, PermissionDeniedError, missing, value
from kvorum.diagnosis import limits
from kvorum.errors import ERR_TOO_MANY_OPS

OPERATION_BYTES: Final = 48
"""Tags, lengths and numbers of one comparison and one operation."""
HEADER_BYTES: Final = 256
"""What a member adds to a request before it checks the size: an ID and the name of the user."""
_GRPC_ALLOWANCE_BYTES: Final = 512 * 1024
"""A message may be this much larger than ``--max-request-bytes``. Source: etcd ``grpcOverheadBytes``."""


async def txn_limits(client: AsyncClient) -> tuple[int, int]:
    """Return the most operations and the most bytes of a transaction.

    No call reports these flags. Transactions that only compare show them, and need no permission for that.
    """
    accepted, refused = 1, limits.BATCH_OPERATIONS + 1
    while accepted + 1 < refused:
        tried = (accepted + refused) // 2
        try:
            with suppress(PermissionDeniedError):
                await client.txn(when=[missing(b"\0")] * tried)
            accepted = tried
        except EtcdError as error:
            if error.message != ERR_TOO_MANY_OPS.message:
                raise
            refused = tried
    return accepted, await _request_bytes(client)


async def _request_bytes(client: AsyncClient) -> int:
    try:
        with suppress(PermissionDeniedError):
            await client.txn(when=[value(b"\0") == bytes(limits.BATCH_BYTES + _GRPC_ALLOWANCE_BYTES)])
    except EtcdError as error:
        if not (refusal := re.search(r"larger than max \(\d+ vs\. (\d+)\)", error.message)):
            raise
        return max(1, min(int(refusal[1]) - _GRPC_ALLOWANCE_BYTES, limits.BATCH_BYTES))
    return limits.BATCH_BYTES
