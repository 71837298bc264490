"""Cuts while blank members found a cluster. Their half-created files are not damage."""

import shutil
from collections.abc import AsyncIterator

from tests.system.faults.power.fuse_server import FLUSH
from tests.system.faults.power.ledger import Ledger
from tests.system.faults.power.site import Site


async def _cut_first_start(site: Site) -> str:
    rng, machines = site.rng, site.machines
    first, *others = rng.sample(machines, rng.choice([1, 2, len(machines)]))
    for machine in machines:
        machine.start()
    skipped = rng.randrange(rng.choice([10, 24]))
    first.arm(FLUSH, skipped, others)
    async with site.loaded():
        await site.until(lambda: not first.member.running, 60)
        for machine in (first, *others):
            machine.cut()
    site.seen["cuts"] += 1
    for machine in (first, *others):
        machine.power_on(is_intact=False)
        machine.start()
    return f"{1 + len(others)} of {len(machines)} members, at flush {skipped + 1}"


async def rounds(site: Site) -> AsyncIterator[str]:
    """Found one cluster after another, and yield a description when each has all its voters."""
    while True:
        description = await _cut_first_start(site)
        await site.patiently(site.voters)
        await site.check()
        for machine in site.machines:
            machine.check_undamaged()
        yield description
        for machine in site.machines:
            machine.kill()
        for machine in site.machines:
            shutil.rmtree(machine.member.data_dir)
            machine.disk.sync()
        site.ledger = Ledger()
