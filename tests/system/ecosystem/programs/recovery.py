"""The recovery run, which uses the installations of all programs that can log in."""

from pathlib import Path
from typing import Final

from tests.support import peers
from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.programs import patroni, quiet, vault
from tests.system.ecosystem.recovery import guide, users
from tests.system.ecosystem.recovery.disasters import KVORUMCTL
from tests.system.ecosystem.recovery.run import measure

_USED: Final = (*quiet.CLIENTS.values(), patroni.PROGRAMS[0], vault.PROGRAMS[0])


def _programs(installed):
    drivers = quiet.drivers(installed)
    drivers["Rust with token refresh"] = [*drivers["Rust"], "--refresh"]
    return {
        "Patroni": (users.Patroni, installed.with_name(patroni.PROGRAMS[0].slug)),
        "Vault": (users.Vault, installed.with_name(vault.PROGRAMS[0].slug)),
        **{name: (users.Library, command) for name, command in drivers.items()},
        "etcdctl": (users.Commands, peers.ETCDCTL_3_7),
        "kvorumctl": (users.Commands, KVORUMCTL),
    }


def _run(installed: Path, store: Store, data: Path) -> Outcome:
    return guide.judge(measure(_programs(installed), data), guide.promises())


PROGRAMS: Final = (
    Program(
        name="restore and forced start",
        needs=[peers.ETCDCTL_3_7, *(need for program in _USED for need in program.needs)],
        install=lambda installed: quiet.install_beside(installed, _USED),
        run=_run,
        starts_members=True,
        limit_seconds=1800,
    ),
)
