"""Leads the programs through every disaster, each on a cluster of its own."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

from tests.support.waiting import WaitError, wait_until
from tests.system.ecosystem.recovery.disasters import DISASTERS

_PATIENCE_SECONDS = 70
"""A program needs a restart if it has not recovered by then. This covers two renewals of a lease."""


def measure(programs, directory):
    """Return whether each program recovers, by its name and the check, and then by the disaster."""
    results = {}
    for kind in DISASTERS:
        for place, recovered in _lead(kind, programs, directory).items():
            results.setdefault(place, {})[kind.name] = recovered
    return results


def _lead(kind, programs, directory):
    with ExitStack() as stack, ThreadPoolExecutor(3 * len(programs)) as pool:
        disaster = kind(directory, stack)
        users = [user(name, disaster, program) for name, (user, program) in programs.items()]
        for user in users:
            user.prepare()
        disaster.before_logins()
        with ThreadPoolExecutor(3) as starters:
            list(starters.map(lambda user: user.start(), users))
        _say(disaster, "all programs have logged in")
        disaster.strike()
        for user in users:
            user.notice_outage()
        disaster.recover()
        _say(disaster, "the cluster is back")
        disaster.connect()
        attempts = {
            (user.name, check): pool.submit(_recovers, disaster, user, check)
            for user in users
            for check in disaster.checks
            if hasattr(user, check)
        }
        return {place: attempt.result() for place, attempt in attempts.items()}


def _recovers(disaster, user, check):
    def passes():
        try:
            getattr(user, check)()
        except AssertionError as error:
            _say(disaster, f"{user.name}, {check}: {error}")
            return False
        _say(disaster, f"{user.name}, {check}: ok")
        return True

    with suppress(WaitError):
        return wait_until(passes, check, _PATIENCE_SECONDS, poll_seconds=4)
    return False


def _say(disaster, text):
    sys.stderr.write(f"{time.strftime('%X')} {disaster.name}: {text}\n")
