"""The simulator with everything changed that must not influence a run: clocks, and the order of sets.

``python -m tests.sim.elsewhere --seed N`` takes the arguments of ``python -m tests.sim``.
"""

import asyncio
import random
import sys
import time
from collections.abc import Callable
from importlib import import_module
from typing import Final

_PACKAGES: Final = ("kvorum.", "tests.sim.storms.")
CLOCK_RATE: Final = 1000
"""The clocks run faster, so that limits on real time are reached during a run."""


def _faster(clock: Callable[[], float]) -> Callable[[], float]:
    began = clock()
    return lambda: began + (clock() - began) * CLOCK_RATE


def _change_clocks() -> None:
    for name in ("time", "monotonic", "perf_counter"):
        clock = _faster(getattr(time, name))
        setattr(time, name, clock)
        setattr(time, f"{name}_ns", lambda clock=clock: int(clock() * 1e9))


def _change_hashes() -> None:
    """Change the hash of objects whose hash is their address, and so the order of sets of them."""
    factor = random.getrandbits(60) | 1

    def other_hash(self: object) -> int:
        return id(self) * factor % (1 << 61)

    asyncio.Task = type("Task", (asyncio.Task,), {"__hash__": other_hash})  # type: ignore[assignment, misc]
    import_module("tests.sim.storms.command")
    modules = [module for name, module in sys.modules.items() if name.startswith(_PACKAGES)]
    by_address = vars(object)["__hash__"]
    for found in {each for module in modules for each in vars(module).values() if isinstance(each, type)}:
        if found.__module__.startswith(_PACKAGES) and found.__hash__ is by_address:
            found.__hash__ = other_hash  # type: ignore[method-assign, assignment]


if __name__ == "__main__":
    _change_clocks()  # before the imports of the product, which keep references to clocks
    _change_hashes()
    sys.exit(
        import_module("kvorum.sim.cli").main(sys.argv[1:], import_module("tests.sim.storms.command").STORMS)
    )
