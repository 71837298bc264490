"""The command line of the power cuts. Exit status: 0 for success, 1 for a fault, 2 for no result."""

import argparse
import asyncio
import random
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import ExitStack, aclosing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.system.faults.power import disk, founding, migration, repair, under_load
from tests.system.faults.power.disk import Disk, SetupError
from tests.system.faults.power.machine import NO_FSYNC, NO_ROLLBACK, Machine, Trial
from tests.system.faults.power.site import Site


@dataclass(frozen=True)
class Scenario:
    """The rounds of a cluster. A scenario with a ``control`` has a deliberate fault, and must fail."""

    rounds: Callable[[Site], AsyncIterator[str]]
    members: int
    flags: Sequence[str] = ()
    control: str = ""


SCENARIOS = {
    NO_FSYNC: Scenario(under_load.rounds, 1, control=NO_FSYNC),
    NO_ROLLBACK: Scenario(under_load.rounds, 1, control=NO_ROLLBACK),
    "one": Scenario(under_load.rounds, 1),
    "three": Scenario(under_load.rounds, 3),
    "migration": Scenario(migration.rounds, 1),
    "auto-repair": Scenario(under_load.rounds, 3, ["--auto-repair"]),
    "founding": Scenario(founding.rounds, 3, ["--auto-repair", "--auto-join"]),
    "during-repair": Scenario(repair.rounds, 3, ["--auto-repair", "--auto-join"]),
}
_CONTROL_CUTS = 60
"""A control ends at its first fault. It may need several cuts, because not all lose pages that matter."""


def _say(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


@contextmanager
def _writing_back(machines: Sequence[Machine], rng: random.Random) -> Iterator[None]:
    def write_back() -> None:
        while not ended.wait(rng.uniform(0.005, 0.03)):
            for machine in machines:
                machine.disk.write_back(machine.database, rng)

    ended, thread = threading.Event(), threading.Thread(target=write_back)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def _keep_evidence(machines: Sequence[Machine]) -> None:
    folder = Path(tempfile.mkdtemp(prefix="kvorum-power-cuts-fault-"))
    for machine in machines:
        machine.kill()
    for machine in machines:
        (folder / f"{machine.name}.log").write_text("\n".join(machine.member.log_lines))
        shutil.copytree(machine.disk.path, folder / machine.name)
    _say(f"the logs and files of the members are in {folder}")


async def _cut_until(scenario: Scenario, site: Site, deadline: float) -> None:
    async with aclosing(scenario.rounds(site)) as rounds:
        async for description in rounds:
            _say(f"  cut {site.seen['cuts']}: {description}; revision {site.ledger.revision}")
            if site.seen["cuts"] >= _CONTROL_CUTS if scenario.control else time.monotonic() > deadline:
                return


def _run(scenario: Scenario, trial: Trial, seconds: float) -> str:
    """Run a scenario on new disks. Returns the first fault, or an empty text."""
    with tempfile.TemporaryDirectory(prefix="kvorum-power-cuts-") as folder, ExitStack() as stack:
        machines = []
        for name in (f"m{number + 1}" for number in range(scenario.members)):
            its_disk = stack.enter_context(Disk(Path(folder, name)).created(trial.rng.getrandbits(32)))
            machines.append(Machine(name, its_disk, trial))
            stack.callback(machines[-1].kill)
        if scenario.control != NO_FSYNC:
            stack.enter_context(_writing_back(machines, random.Random(trial.rng.random())))
        site = Site(machines, trial)
        try:
            asyncio.run(_cut_until(scenario, site, time.monotonic() + seconds))
        except AssertionError as fault:
            if not scenario.control:
                _keep_evidence(machines)
            return str(fault) or repr(fault)
    return ""


def _passes(name: str, seed: int, seconds: float) -> bool:
    scenario = SCENARIOS[name]
    trial = Trial(random.Random(f"{seed} {name}"), scenario.flags, scenario.control)
    _say(f"{name}:")
    fault = _run(scenario, trial, seconds)
    cuts = trial.seen.pop("cuts", 0)
    for what, count in sorted((+trial.seen).items()):
        _say(f"  {what}: {count}")
    if scenario.control and not fault:
        _say(f"{name}: FAILED: {cuts} cuts did not reveal the deliberate fault")
    elif scenario.control and cuts:
        _say(f"{name}: ok, the deliberate fault was found after {cuts} cuts: {fault.splitlines()[0]}")
        return True
    else:
        _say(
            f"{name}: FAILED after {cuts} cuts: {fault}" if fault else f"{name}: ok, {cuts} cuts lost nothing"
        )
    return not (fault or scenario.control)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.faults.power",
        description="Cut the power of members on real file systems, and check that no write is lost.",
    )
    parser.add_argument("--minutes", type=float, default=15.0, help="for all scenarios but the controls (15)")
    parser.add_argument("--only", nargs="+", choices=SCENARIOS, default=list(SCENARIOS))
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    return parser.parse_args()


def main() -> int:
    options = _options()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    seconds = options.minutes * 60 / max(1, sum(not SCENARIOS[name].control for name in options.only))
    try:
        if lacking := disk.missing():
            raise SetupError(f"power cuts need {'; '.join(lacking)}")
        disk.enter_mount_namespace()
        _say(f"seed {options.seed}")
        failed = [name for name in options.only if not _passes(name, options.seed, seconds)]
    except (SetupError, KeyboardInterrupt) as error:
        _say(f"no result: {str(error) or 'interrupted'}")
        return 2
    _say(f"FAILED: {', '.join(failed)}" if failed else "all scenarios have passed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
