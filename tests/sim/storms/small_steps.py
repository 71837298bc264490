"""Make long requests run in steps of one key, because simulated stores are too small for a second step.

The size of a step is a constant of the product. ``small_steps`` replaces these constants for one run, as
``bugs/injected_bugs.py`` replaces functions. ``small_limits`` does the same for the limits on the log.
"""

from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import Final
from unittest.mock import patch

from kvorum.base import limits
from kvorum.features.maintenance import limits as maintenance_limits
from kvorum.runtime import scheduler
from kvorum.server.reads import long_reads, spool
from kvorum.state.apply import applier, decode, kv, txn
from kvorum.state.apply import range as ranges
from kvorum.storage.mvcc import scan, store, view, write
from kvorum.storage.v2 import store as v2_store

_MODULES: Final = (
    limits,
    maintenance_limits,
    applier,
    decode,
    kv,
    txn,
    long_reads,
    spool,
    ranges,
    scan,
    store,
    view,
    write,
    v2_store,
)
_SIZES: Final[dict[str, float]] = {
    "STEP_KEYS": 1,
    "FETCHED_AT_ONCE": 1,
    "STEPS_AT_ONCE": 1,
    "MAX_LONG_READS": 2,
    "SHORT_READ_STEPS": 4,
    "COMMIT_PART_BYTES": 1,
    "KEPT_RESPONSE_BYTES": 0,
    "KEPT_WRITE_RESPONSE_BYTES": 0,
    "_ALWAYS_KEPT_BYTES": 0,
    "_SHORT_PIECE_BYTES": 0,
    "_STEP_WORK": 1,
    "_STEP_REMOVED": 1,
    "_STEP_FREED": 1,
    "_STEP_EXPIRED": 1,
    "_CHANGES_PER_KEY": 1,
}
_SHARES: Final = {"consensus": scheduler.Share(0.0, 0.0), "long": scheduler.Share(0.0, 0.0, rest_turns=1)}
_LIMITS: Final = {"MAX_GAP_BETWEEN_APPLY_AND_COMMIT": 10}
_MAINTENANCE: Final[dict[str, float]] = {
    "MAINTENANCE_STEADY_CHECKS": 1,
    "AUTO_DEFRAG_BYTES": 4096,
    "AUTO_DEFRAG_FREE_SHARE": 0.2,
    "AUTO_DEFRAG_REST_SECONDS": 3.0,
    "LEADERSHIP_REST_SECONDS": 3.0,
    "LEADERSHIP_LOOP_SECONDS": 10.0,
}


@contextmanager
def small_steps() -> Iterator[None]:
    """Limit each step to one key, and each turn to one entry and one long step, while the context lasts."""
    with _replaced(_SIZES), patch.dict(scheduler.SHARES, _SHARES):
        yield


def small_limits() -> AbstractContextManager[None]:
    """Let a few entries reach the limits on the log while the context lasts."""
    return _replaced(_LIMITS)


def hasty_maintenance() -> AbstractContextManager[None]:
    """Let automatic maintenance act within seconds, and on a small database, while the context lasts."""
    return _replaced(_MAINTENANCE)


@contextmanager
def _replaced(constants: Mapping[str, float]) -> Iterator[None]:
    with ExitStack() as stack:
        for name, size in constants.items():
            found = [module for module in _MODULES if name in vars(module)]
            assert found, f"no module has {name}"
            for module in found:
                stack.callback(setattr, module, name, getattr(module, name))
                setattr(module, name, size)
        yield
