"""A program without tests of its own is led through stages, each of which needs those before it."""

import sys
import traceback
from collections.abc import Callable, Sequence

from tests.system.ecosystem.program import Outcome


def lead_through(stages: Sequence[Callable[[], None]]) -> Outcome:
    """Call the stages in order until one fails. Their names are those of the functions."""
    names = [stage.__name__.strip("_").replace("_", " ") for stage in stages]
    for passed, stage in enumerate(stages):
        sys.stderr.write(f"--- {names[passed]}\n")
        try:
            stage()
        except Exception:
            traceback.print_exc()
            reason = f"needs {names[passed]!r}"
            return Outcome(passed, [names[passed]], [f"{name}: {reason}" for name in names[passed + 1 :]])
    return Outcome(len(stages))
