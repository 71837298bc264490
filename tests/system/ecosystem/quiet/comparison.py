"""Leads both sides through the same pauses, and compares their errors."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from tests.support import peers, process
from tests.system.ecosystem.program import Outcome
from tests.system.ecosystem.quiet.commands import COMMANDS
from tests.system.ecosystem.quiet.libraries import Library
from tests.system.ecosystem.quiet.side import Side

_BEFORE_RESTART = (15, 15, 70)
_AFTER_RESTART = (35, 15, 360)
"""Pauses in seconds. The first after the restart includes a renewal, by which clients notice the restart."""


def compare(drivers, directory, before=_BEFORE_RESTART, after=_AFTER_RESTART):
    """Run the commands and these drivers, which are command lines by name, on Kvorum and on etcd."""
    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        sides = (
            Side(process.kvorum(), Path(sys.executable).with_name("kvorumctl"), directory / "kvorum", stack),
            Side(process.etcd37(), peers.ETCDCTL_3_7, directory / "etcd", stack),
        )
        return judge(*pool.map(lambda side: _lead(side, drivers, before, after), sides))


def judge(ours, etcds):
    """Compare the errors of both sides, by user, check and moment. A check that passed has the error None.

    An error is excused if etcd has one at the same place, unless the library is ours or the check never
    passes on etcd. So a client that works nowhere fails the run.
    """
    working = {place[:2] for place, error in etcds.items() if error is None}
    failed, excused = [], []
    for (user, check, moment), error in ours.items():
        if error is None:
            continue
        etcds_error = etcds.get((user, check, moment))
        is_excused = etcds_error and (user, check) in working and not user.startswith("kvorum.")
        text = f"{user}: {check} {moment}: {error}" + (f"; on etcd: {etcds_error}" if etcds_error else "")
        (excused if is_excused else failed).append(text)
    return Outcome(list(ours.values()).count(None), failed, excused)


def _lead(side, drivers, before, after):
    errors = {}

    def attempt(user, checks, moment):
        for check in checks:
            place = user.name, check.__name__, moment
            errors[place] = None
            try:
                check()
            except AssertionError as error:
                errors[place] = str(error) or repr(error)
            sys.stderr.write(
                f"{time.strftime('%X')} {side.name}: {', '.join(place)}: {errors[place] or 'ok'}\n"
            )
        return errors[place] is None

    users = [Library(name, side, route, line) for name, line in drivers.items() for route in side.routes]
    users += [kind(name, side, route) for name, kind in COMMANDS.items() for route in side.routes]
    side.write_event()
    with ThreadPoolExecutor(3) as pool:
        started = list(pool.map(lambda user: attempt(user, [user.start], "before the pauses"), users))
    users = [user for user, runs in zip(users, started, strict=True) if runs]
    for number, pause in enumerate((*before, *after), 1):
        time.sleep(pause)
        side.write_event()
        is_last = number == len(before) + len(after)
        checks = [user.checks() + (user.last_checks() if is_last else []) for user in users]
        with ThreadPoolExecutor(len(users)) as pool:
            list(pool.map(attempt, users, checks, [f"after pause {number} ({pause} s)"] * len(users)))
        if number == len(before):
            side.restart()
            for user in users:
                user.forgive()
    return errors
