"""Random programs by surface (a group of services): a seed always gives the same list of steps.

Programs use few keys, leases, streams and small revisions, so that their steps affect each other. About one
call in ten is invalid on purpose, because clients also depend on errors.
"""

from collections.abc import Sequence
from typing import Final

from tests.system.api.differential.programs.bad_input import BadInput
from tests.system.api.differential.programs.draw import Draw, Surface
from tests.system.api.differential.programs.kv import Kv
from tests.system.api.differential.programs.lease import Lease
from tests.system.api.differential.programs.locks import BriefLocks, Locks
from tests.system.api.differential.programs.small import Small
from tests.system.api.differential.programs.users import Users
from tests.system.api.differential.programs.watch import NewWatches, Watch
from tests.system.api.differential.sessions import KINDS
from tests.system.api.differential.steps import Step

SURFACES: Final[dict[str, Sequence[tuple[type[Surface], int]]]] = {
    "kv": [(Kv, 1)],
    "lease": [(Lease, 3), (Kv, 2)],
    "watch": [(Watch, 4), (Kv, 6), (Lease, 1)],
    "locks": [(Locks, 6), (Lease, 1), (Kv, 1)],
    "chosen": [(BriefLocks, 1), (Lease, 2)],
    "bad": [(BadInput, 4), (Kv, 1), (Lease, 1)],
    "all": [(Kv, 6), (Lease, 3), (Watch, 4), (Locks, 3), (BadInput, 1)],
    **dict.fromkeys(KINDS, ((Users, 5), (Small, 6), (Kv, 4), (Lease, 2), (NewWatches, 2))),
}
"""The services that a program of each surface uses, with weights.

The surfaces that are named after a kind of credentials run with authentication enabled, beside etcd 3.7.
"""


def make(surface: str, seed: int, steps: int) -> list[Step]:
    """Return the program of a seed."""
    draw = Draw(seed)
    parts = [part(draw) for part, _ in SURFACES[surface]]
    weights = [weight for _, weight in SURFACES[surface]]
    opening = [step for part in parts for step in part.opening()]
    return opening + [draw.random.choices(parts, weights)[0].step() for _ in range(steps - len(opening))]
