"""Cuts under load: of all members or of some, aimed at the moments in which a member replaces a file."""

import os
from collections.abc import AsyncIterator
from contextlib import suppress

from kvorum.client import AsyncClient
from tests.system.faults.power.fuse_server import COMMIT, FLUSH, WRITE
from tests.system.faults.power.machine import NO_ROLLBACK, Machine
from tests.system.faults.power.site import Site

Aim = tuple[int, int]
"""The kind of disk request at which the power is cut, and how many of them pass before."""

_SEGMENT_BYTES = 64_000_000


async def _writes(site: Site, _: Machine) -> Aim:
    return (FLUSH, site.rng.randrange(40)) if site.rng.random() < 0.67 else (WRITE, site.rng.randrange(200))


async def _commit(site: Site, _: Machine) -> Aim:
    return COMMIT, site.rng.randrange(4)


async def _defragmentation(site: Site, machine: Machine) -> Aim:
    """Aim at the copy, or at the first commits after it has replaced the database."""

    async def defragment(client: AsyncClient, _: Machine) -> None:
        await client.maintenance.defragment(machine.member.endpoint)

    def has_begun() -> bool:
        is_copying = not is_late and any(machine.snap.glob("tmp*/db-lock"))
        return is_copying or machine.database.stat().st_ino != inode

    inode, is_late = machine.database.stat().st_ino, site.rng.random() < 0.4
    site.repeat(defragment, [machine], 0.01)
    await site.until(has_begun, 25)
    return FLUSH, site.rng.randrange(3 if is_late else 30)


async def _restart(site: Site, machine: Machine) -> Aim:
    """Aim at a start on files that SIGKILL has left in the page cache."""
    machine.kill()
    machine.start()
    return FLUSH, site.rng.randrange(20)


async def _snapshot(site: Site, machine: Machine) -> Aim:
    before = set(os.listdir(machine.snap))
    await site.until(lambda: set(os.listdir(machine.snap)) - before, 2)
    return FLUSH, site.rng.randrange(8)


async def _segment(site: Site, machine: Machine) -> Aim:
    """Fill the log's segment, and aim at the creation of the next one."""

    async def fill(client: AsyncClient, _: Machine) -> None:
        await site.put(client, f"large/{site.rng.randrange(3)}", site.rng.randbytes(500_000))

    def is_nearly_full() -> bool:
        with suppress(FileNotFoundError), segment.open("rb") as file:
            return any(os.pread(file.fileno(), 4096, _SEGMENT_BYTES - 1_500_000))
        return True

    segment = max(machine.wal.glob("*.wal"))
    site.repeat(fill, [machine], 0)
    await site.until(is_nearly_full, 25)
    return FLUSH, site.rng.randrange(16)


_MOMENTS = {_writes: 3, _commit: 3, _defragmentation: 4, _snapshot: 2, _restart: 2, _segment: 1}
"""How often each moment is chosen."""


async def _cut(site: Site, first: Machine, others: list[Machine]) -> str:
    moments = {_commit: 1} if site.control == NO_ROLLBACK else _MOMENTS  # other cuts seldom need a rollback
    (moment,) = site.rng.choices(list(moments), list(moments.values()))
    async with site.loaded():
        await site.written(site.rng.randrange(30, 300))
        first.arm(*await moment(site, first), others)
        await site.until(lambda: not first.member.running, 15)
        for machine in (first, *others):
            machine.cut()
        if len(site.machines) > 1 and not others:  # the majority continues, until the member needs a snapshot
            await site.written(250, 8)
    site.seen["cuts"] += 1
    return moment.__name__.strip("_")


async def _cut_during_recovery(site: Site, machine: Machine, *, needs_snapshot: bool) -> None:
    if needs_snapshot:
        await site.until(lambda: any(machine.snap.glob("tmp*/*")), 5)
    machine.arm(FLUSH, site.rng.randrange(16))
    await site.until(lambda: not machine.member.running, 6)
    machine.cut()
    site.seen.update(("cuts", "cuts during a recovery"))
    machine.power_on()
    machine.start()


async def rounds(site: Site) -> AsyncIterator[str]:
    """Cut the power again and again, and yield a description after each check.

    A cut is never damage. So the members keep their IDs, also if they have ``--auto-repair``.
    """
    rng, machines = site.rng, site.machines
    for machine in machines:
        machine.start()
    await site.check()
    ids = await site.patiently(site.voters)
    for machine in machines:
        machine.disk.sync()  # so that a member without syncs can start again, and show what it has lost
    while True:
        down = rng.sample(machines, min(len(machines), rng.choice([1, 1, 2, 3, 3, 3])))
        moment = await _cut(site, down[0], down[1:])
        for machine in down:
            machine.power_on()
        for machine in down:
            machine.start()
        is_behind = len(down) * 2 < len(machines)
        if is_behind or rng.random() < 0.2:
            await _cut_during_recovery(site, down[0], needs_snapshot=is_behind)
        await site.check()
        now = await site.patiently(site.voters)
        assert now == ids, f"a power cut has replaced a member: the IDs were {ids}, and are {now}"
        for machine in machines:
            machine.check_undamaged()
        yield f"{len(down)} of {len(machines)} members, at {moment}"
