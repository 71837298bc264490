"""Cuts while ``--auto-repair`` replaces a member that has lost its files, or has damaged ones."""

import os
import shutil
from collections.abc import AsyncIterator
from functools import partial

from tests.system.faults.power.fuse_server import FLUSH, WRITE
from tests.system.faults.power.machine import Machine
from tests.system.faults.power.site import Site

_MARKED_VALUE = b"the value in which a bit is flipped"


def _wiped_directory(machine: Machine) -> None:
    shutil.rmtree(machine.member.data_dir)


def _lost_log(machine: Machine) -> None:
    shutil.rmtree(machine.wal)


def _truncated_database(machine: Machine) -> None:
    os.truncate(machine.database, 3 * 4096)


def _flipped_bit(machine: Machine) -> None:
    contents = machine.database.read_bytes()
    assert _MARKED_VALUE in contents
    machine.database.write_bytes(contents.replace(_MARKED_VALUE, b"u" + _MARKED_VALUE[1:]))


_ACCIDENTS = (_wiped_directory, _wiped_directory, _lost_log, _truncated_database, _flipped_bit)


async def _cut_during_repair(site: Site, victim: Machine) -> None:
    """Cut the power of the member that is being repaired, and sometimes of all others with it."""
    rng = site.rng
    others = [machine for machine in site.machines if machine is not victim] if rng.random() < 0.3 else []
    aim = rng.choice([(FLUSH, rng.randrange(12)), (FLUSH, rng.randrange(70)), (WRITE, rng.randrange(150))])
    victim.arm(*aim, others)
    await site.until(lambda: not victim.member.running, 30)
    for machine in (victim, *others):
        machine.cut()
    site.seen["cuts"] += 1
    site.seen["cuts of all members"] += bool(others)
    for machine in (victim, *others):
        machine.power_on(is_intact=machine is not victim)
    for machine in (victim, *others):
        machine.start()


async def _wait_replaced(site: Site, victim: Machine, old_id: int) -> dict[str, int]:
    async def replaced() -> dict[str, int]:
        # The read makes the member find a flipped bit, if its start has not.
        found = await site.clients[victim].get("marked/")
        assert found is not None, f"{victim.name} has lost a key"
        assert found.value == _MARKED_VALUE, f"{victim.name} has served a damaged value"
        ids = await site.voters()
        if ids[victim.name] == old_id:
            raise ValueError(f"{victim.name} still has its old ID")
        return ids

    return await site.patiently(replaced)


async def rounds(site: Site) -> AsyncIterator[str]:
    """Damage one member after another, and yield a description after each repair and its check."""
    for machine in site.machines:
        machine.start()
    await site.check()
    async with site.connected():
        await site.patiently(partial(site.put, site.clients[site.machines[0]], "marked/", _MARKED_VALUE))
    await site.check()
    while True:
        ids = await site.patiently(site.voters)
        victim, accident = site.rng.choice(site.machines), site.rng.choice(_ACCIDENTS)
        cuts = site.rng.randint(1, 3)
        async with site.loaded(pause_seconds=0.2):
            await site.written(30)
            victim.stop()
            shutil.rmtree(victim.member.data_dir / "set-aside", ignore_errors=True)  # it limits the repairs
            accident(victim)
            victim.disk.sync()
            victim.start()
            for _ in range(cuts):
                await _cut_during_repair(site, victim)
            now = await _wait_replaced(site, victim, ids[victim.name])
        assert now == ids | {victim.name: now[victim.name]}, f"a healthy member was replaced: {ids}, {now}"
        await site.check()
        name = accident.__name__.strip("_").replace("_", " ")
        site.seen[f"repairs of a {name}"] += 1
        yield f"{cuts} in the repair of a {name}"
