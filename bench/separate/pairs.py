"""Compare two compiled builds in pairs: ``python -m bench.pairs --before FOLDER``.

A difference of a few percent is smaller than a machine's noise over seconds. So a member of each build gets
the same load at the same time, and their CPU times are compared.
"""

import argparse
import os
import statistics
import sys
import tempfile
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from tests.support.client import Client
from tests.support.process import Member, Program

from bench.harness import servers
from bench.harness.load import generator, h2load, messages
from bench.harness.parts import go_load, large

ROUNDS: Final = 12
PUTS: Final = 100_000
RANGE_KEYS: Final = 10_000
_RANGES: Final = 15
_PAIR_ROUNDS: Final = 3

type Load = Callable[[Member], float]
type Kind = tuple[Program, Sequence[str]]
"""The program and the flags of a member."""


def puts(member: Member, count: int = PUTS) -> float:
    """Return the member's CPU time for a put of one load."""
    load, used = h2load.Load(count, clients=16, streams=16), servers.CpuTime(member.pid)
    h2load.run(load, member.url, messages.PUT_PATH, messages.put(0), member.data_dir.parent)
    return used.per_request(count)


def _ranges(value: bytes, member: Member) -> float:
    """Return the member's CPU time for a range of all keys. The first call writes them."""
    with Client(member.endpoint) as client:
        if client.get(messages.key(0)) is None:
            bodies = messages.txns(messages.scattered(RANGE_KEYS), value, large.KEYS_IN_TXN)
            generator.run(member.endpoint, messages.TXN_PATH, bodies, connections=8, in_flight=4)
    load, used = h2load.Load(_RANGES, clients=1, streams=1), servers.CpuTime(member.pid)
    body = messages.span(0, RANGE_KEYS)
    read = h2load.run(load, member.url, messages.RANGE_PATH, body, member.data_dir.parent)
    if read.data_bytes < _RANGES * RANGE_KEYS * len(value):
        raise h2load.LoadError("the ranges were smaller than their values")
    return used.per_request(_RANGES)


def _go_load(load: str, count: int, member: Member) -> float:
    return go_load.own_load(member, load, count)["cpu"]


_LOADS: Final[dict[str, tuple[str, Load]]] = {
    "noise": ("a put, with the same build twice, to show the noise", partial(puts, count=PUTS // 3)),
    "put": ("a put", partial(puts, count=PUTS // 3)),
    "range": (f"a range of {RANGE_KEYS:,} values of 256 bytes", partial(_ranges, messages.VALUE)),
    "range-2k": (f"a range of {RANGE_KEYS:,} values of 2 kB", partial(_ranges, large.VALUE)),
}
_GO_LOADS: Final[dict[str, tuple[str, Load]]] = {
    "get": ("a linearizable get", partial(_go_load, "get", 15_000)),
    "read-txn": ("a reading transaction", partial(_go_load, "read-txn", 5_000)),
    "write-txn": ("a writing transaction", partial(_go_load, "write-txn", 5_000)),
    "kubernetes": ("a Kubernetes request", partial(_go_load, "kubernetes", 6_000)),
}
"""These need the program that ``make bench`` builds, so they run only if ``--only`` names them."""


def together(load: Load, *kinds: Kind, rounds: int = ROUNDS) -> list[list[float]]:
    """Start a member of each kind, and load them at the same time. Returns their times in each round."""
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack, ThreadPoolExecutor() as pool:
        members = [
            stack.enter_context(Member(program, Path(tempfile.mkdtemp(dir=folder), "member"), flags=flags))
            for program, flags in kinds
        ]
        return [list(pool.map(load, members)) for _ in range(rounds)]


def row(name: str, samples: Sequence[Sequence[float]]) -> list[str]:
    """Return the cells that compare the second time of each sample with the first."""
    low, middle, high = statistics.quantiles(first / second for first, second in samples)
    times = (f"{statistics.median(each):,.1f} µs" for each in zip(*samples, strict=True))
    return [name, *times, f"{middle:.1%} ({low:.0%} to {high:.0%})"]


def _in_pairs(load: Load, old: Kind, new: Kind, pairs: int) -> list[list[float]]:
    """Return the samples of several pairs, because two processes of one build also differ a little."""
    samples = []
    for number in range(pairs):
        order = -1 if number % 2 else 1
        samples += [sample[::order] for sample in together(load, *(old, new)[::order], rounds=_PAIR_ROUNDS)]
    return samples


def _on_one_core(folder: Path) -> Kind:
    """Return a build whose members all share a core, so that they meet the same disturbances."""
    program, core = servers.kvorum("pair", folder).program, max(os.sched_getaffinity(0))
    return replace(program, command=("taskset", "--cpu-list", str(core), *program.command)), ()


def main() -> int:
    """Run the benchmark, and print its results."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--before", type=Path, required=True, help="a folder with the package kvorum")
    parser.add_argument("--after", type=Path, default=servers.FOLDERS[servers.COMPILED])
    parser.add_argument("--pairs", type=int, default=4, help="pairs of members for each row (4)")
    loads = _LOADS | _GO_LOADS
    parser.add_argument(
        "--only", nargs="+", choices=loads, default=list(_LOADS), help=f"({' '.join(_LOADS)})"
    )
    options = parser.parse_args()
    for folder in (options.before, options.after):
        if not (folder / "kvorum").is_dir():  # Python would silently import the installed package
            parser.error(f"{folder} does not have the package kvorum")
    old, new = _on_one_core(options.before), _on_one_core(options.after)
    for name in options.only:
        title, load = loads[name]
        cells = row(title, _in_pairs(load, old, old if name == "noise" else new, options.pairs))
        print(" | ".join(cells), flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
