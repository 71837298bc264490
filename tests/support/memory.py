"""The memory pools of members under test."""

import re
from urllib.request import urlopen

from kvorum.runtime.memory import SHARES, MemoryBudget

FIXED_BUDGET = f"--memory-budget-bytes={32 << 30}"
"""Gives each pool its largest size, so that tests do not depend on the machine."""


def limit_pool(monkeypatch, name, size):
    """Limit a pool of the members that this process starts from now on."""
    monkeypatch.setitem(SHARES, name, SHARES[name]._replace(max_bytes=size))


def budget_with(**limits):
    """Return a budget in which some pools have other limits."""
    budget = MemoryBudget()
    for name, limit in limits.items():
        budget.pools[name].limit = limit
    return budget


def pool_metric(url, name):
    """Return ``kvorum_memory_pool_NAME`` of a member, by pool."""
    with urlopen(f"{url}/metrics", timeout=60) as response:
        found = re.findall(rf'kvorum_memory_pool_{name}{{pool="(\w+)"}} (\S+)', response.read().decode())
    return {pool: int(float(value)) for pool, value in found}
