"""Rows with the CPU time of a restore and of the replacement of a member, in the sizes of ``methods.py``.

Both servers build their index at each start, and neither leaves other work of a restore to the first one.
So a restore counts only the tool. A replacement counts all members, with the start of the new one.
"""

import os
import resource
import shutil
from collections.abc import Callable
from functools import partial
from typing import Final

from tests.support.cluster import LOOSE
from tests.support.peers import ETCDCTL_3_7

from bench.harness.load import messages
from bench.harness.load.h2load import LoadError
from bench.harness.model import COST, Bench, Row, Sample
from bench.harness.parts import methods
from bench.harness.parts.go_load import output_of
from bench.harness.servers import TurnTime, total_seconds

_LOG_ENTRIES: Final = 100
FLAGS: Final = (*LOOSE, f"--snapshot-count={_LOG_ENTRIES}", "--snapshot-catchup-entries=10")
"""The log is so short that a new member needs a snapshot."""
_TXN_BYTES: Final = 1_000_000


def _fill(bench: Bench, keys: int, value_bytes: int) -> None:
    """Write the keys in the first round, in enough log entries for a snapshot."""
    if bench.revision() == 1:
        each = min(100, keys // (2 * _LOG_ENTRIES), _TXN_BYTES // value_bytes)
        for body in messages.txns(range(keys), os.urandom(value_bytes), each):
            bench.answer(messages.TXN_PATH, body)
        bench.cluster.wait_level()
    os.sync()


def _children_seconds() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def _restore(keys: int, value_bytes: int, bench: Bench) -> Sample:
    _fill(bench, keys, value_bytes)
    backup, restored = bench.scratch / "backup", bench.scratch / "restored"
    if not backup.exists():
        output_of(ETCDCTL_3_7, f"--endpoints={bench.member.url}", "snapshot", "save", str(backup))
    workers, before = TurnTime(), _children_seconds()
    output_of(*bench.server.utl, "snapshot", "restore", str(backup), f"--data-dir={restored}")
    used = (_children_seconds() - before) * 1000 + workers.per_request(1000)
    if max(file.stat().st_size for file in restored.glob("member/snap/*")) < keys * value_bytes:
        raise LoadError("the restored database is smaller than the values")
    shutil.rmtree(restored)
    return Sample(used)


def _replace(keys: int, value_bytes: int, bench: Bench) -> Sample:
    _fill(bench, keys, value_bytes)
    cluster = bench.cluster
    old = cluster.followers()[0]
    used = TurnTime(*(member.pid for member in cluster.members if member is not old))
    cluster.remove(old)
    old.kill()
    new = cluster.join(bench.server.program)
    if cluster.client(new).range(b"\0", b"\0", count_only=True).count != keys:
        raise LoadError("the new member lacks keys")
    sample = Sample(used.per_request(1000) + total_seconds(new.pid) * 1000)
    new.wait_log("applied snapshot")
    return sample


def _rows(name: str, title: str, measure: Callable[[int, int, Bench], Sample]) -> tuple[Row, ...]:
    """Return the row of the main size, and then the others."""
    main = 20_000, 1000
    return tuple(
        Row(
            f"{name}{suffix}",
            f"CPU time: {title} {methods.size_text(*size)}",
            COST,
            "ms",
            methods.TARGET,
            partial(measure, *size),
        )
        for suffix, size in (("", main), *methods.other_sizes(*main))
    )


RESTORE: Final = _rows("restore-backup", "restoring a backup of", _restore)
REPLACE: Final = _rows("member-replace", "replacing a member with", _replace)
