"""Cuts while a member starts for the first time on the files of the release with the previous format."""

import copy
import shutil
import subprocess
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from kvorum.storage.mvcc.file_format import FORMAT_VERSION
from tests.support.process import READY, Program
from tests.system.faults.power.disk import SetupError
from tests.system.faults.power.fuse_server import FLUSH, WRITE
from tests.system.faults.power.ledger import Ledger
from tests.system.faults.power.machine import Machine
from tests.system.faults.power.site import SERVICE_SECONDS, Site
from tests.system.upgrades.old_releases import FORMAT_4, release

_UPGRADES_OF_ONE_DIRECTORY = 6
_LARGE_VALUES = 40
"""Values of 500 kB. With them, the migration needs several commits."""


def _copy(source: Path, target: Path) -> None:
    shutil.rmtree(target, ignore_errors=True)
    subprocess.run(["cp", "--archive", "--sparse=always", source, target], check=True)


def _old_release() -> Program:
    look = ["git", "-C", Path(__file__).parent, "cat-file", "-e", FORMAT_4]
    if not shutil.which("git") or subprocess.run(look, capture_output=True, check=False).returncode:
        raise SetupError(f"the scenario migration needs git, and a clone that has the commit {FORMAT_4}")
    return release(FORMAT_4)


async def _write_old_directory(site: Site, machine: Machine, old: Program) -> str:
    """Let the old release write a new directory. Returns how that member has ended."""
    shutil.rmtree(machine.member.data_dir, ignore_errors=True)
    site.ledger = Ledger(writes=site.ledger.writes)
    machine.start(old)
    await site.check()
    ending = site.rng.choice(["stop", "kill", "cut"])
    async with site.loaded():
        for number in range(_LARGE_VALUES):
            value = site.rng.randbytes(500_000)
            await site.patiently(partial(site.put, site.clients[machine], f"large/{number}", value))
        await site.written(300)
        getattr(machine, ending)()
    if ending == "cut":
        machine.disk.power_on()
    return ending


async def _start(site: Site, machine: Machine, aim: tuple[int, int] | None = None) -> None:
    """Start the member, and wait until it serves or has lost its power."""

    def has_ended() -> bool:
        return not machine.member.running or any(
            READY[0] in line for line in machine.member.log_lines[first:]
        )

    first = len(machine.member.log_lines)
    machine.start()
    if aim is not None:
        machine.arm(*aim)
    await site.until(has_ended, SERVICE_SECONDS)


async def _count_requests(site: Site, machine: Machine) -> dict[int, int]:
    """Upgrade without a cut, and return how many flushes and writes of the disk that takes."""
    before = {opcode: machine.disk.ask("count", opcode) for opcode in (FLUSH, WRITE)}
    await _start(site, machine)
    return {opcode: machine.disk.ask("count", opcode) - count for opcode, count in before.items()}


async def _upgrade_with_cuts(site: Site, machine: Machine, old: Program, requests: dict[int, int]) -> str:
    """Cut up to three starts in a row, until the database has the new format."""
    aims = []
    for _ in range(3):
        opcode = site.rng.choice([FLUSH, FLUSH, WRITE])
        skipped = site.rng.randrange(requests[opcode])
        await _start(site, machine, (opcode, skipped))
        machine.cut()
        machine.power_on()
        site.seen.update(("cuts", f"cuts that left format {machine.stored_format}"))
        aims.append(f"{'flush' if opcode == FLUSH else 'write'} {skipped + 1} of {requests[opcode]}")
        if machine.stored_format == FORMAT_VERSION:
            break
        if site.rng.random() < 0.2:  # an operator who gives up the upgrade must be able to go back
            machine.start(old)
            await site.check()
            machine.kill()
            site.seen["returns to the old release"] += 1
    machine.start()
    return ", ".join(aims)


async def rounds(site: Site) -> AsyncIterator[str]:
    """Upgrade copies of old directories, and yield a description after each check."""
    (machine,) = site.machines
    with TemporaryDirectory(prefix="kvorum-power-cuts-") as folder:
        old, original = _old_release(), Path(folder, "data")
        while True:
            ending = await _write_old_directory(site, machine, old)
            _copy(machine.member.data_dir, original)
            ledger = copy.deepcopy(site.ledger)
            requests = await _count_requests(site, machine)
            await site.check()
            for _ in range(_UPGRADES_OF_ONE_DIRECTORY):
                machine.kill()
                _copy(original, machine.member.data_dir)
                machine.disk.sync()
                site.ledger = copy.deepcopy(ledger)
                aims = await _upgrade_with_cuts(site, machine, old, requests)
                await site.check()
                machine.check_undamaged()
                yield f"after a {ending} of the old release, at {aims}"
            machine.kill()
