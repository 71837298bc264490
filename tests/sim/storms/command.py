"""The command ``python -m tests.sim``."""

from typing import Final, final

from kvorum.sim.cli import SimulatorCommand
from tests.sim.storms.bugs.injected_bugs import STORM_BUGS
from tests.sim.storms.profile import StormProfile, draw, draw_defaults, draw_repair
from tests.sim.storms.run import StormRun


@final
class StormCommand(SimulatorCommand):
    """The simulator with all modes and bugs."""

    module = "tests.sim"
    run_type = StormRun
    profile_type = StormProfile
    bugs = STORM_BUGS
    modes = {  # noqa: RUF012 - never changed
        "": (draw, ""),
        "repair": (draw_repair, "run storms with failing disks and self-repair"),
        "defaults": (
            draw_defaults,
            "run such storms without self-repair, and let an operator follow the advice",
        ),
    }


STORMS: Final = StormCommand()
