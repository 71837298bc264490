"""Reads the doctor's reports, and pastes their commands into a shell."""

import asyncio
import os
import pty
import subprocess
import sys
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path

from kvorum.client import AsyncClient
from kvorum.proto import rpc_pb2 as pb
from tests.support import process
from tests.support.waiting import WaitError, wait_until

_SECONDS = 120


def at(member):
    return f"--endpoints={member.endpoint}"


def checks(report):
    return [(one["level"], one["check"], one["member"]) for one in report["findings"]]


def with_symptoms(report):
    """Return all findings. A symptom has the advice of its cause."""
    causes = report["findings"]
    return [one | {"advice": cause["advice"]} for cause in causes for one in (cause, *cause["symptoms"])]


def wait_finding(ask, check, words=""):
    """Return the finding of a check that has some words, as soon as ``ask`` returns a report with one."""

    def find():
        return next(
            (one for one in with_symptoms(ask()) if one["check"] == check and words in str(one)), None
        )

    return wait_until(find, f"the finding {check} {words}")


def wait_checks(ask, expected):
    """Return a report with exactly these findings, each as its level, check and member."""
    reports = []
    with suppress(WaitError):
        # On a busy machine, doctor rightly remembers a few slow syncs for a minute.
        wait_until(lambda: reports.append(ask()) or checks(reports[-1]) == expected, "the findings", 100)
    assert checks(reports[-1]) == expected, reports[-1]["findings"]
    return reports[-1]


def wait_healthy(ask, can_lose):
    """Wait for a report without findings, and check how many voters may fail."""
    assert wait_checks(ask, [])["can_lose"] == can_lose


@contextmanager
def pasted(commands, *, typed=b"", directory=None):
    """Run commands in a shell with a terminal, on which ``typed`` waits. Yields the process."""
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    scratch = tempfile.TemporaryDirectory()  # for the backups that the commands save
    keyboard, terminal = pty.openpty()
    os.write(keyboard, typed)
    shell = subprocess.Popen(
        ["/bin/sh", "-ec", "\n".join(commands)],
        env=process.clean_environment({"PATH": path}),
        cwd=directory or scratch.name,
        stdin=terminal,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    )
    try:
        yield shell
    finally:
        shell.kill()
        shell.communicate()
        scratch.cleanup()
        os.close(keyboard)
        os.close(terminal)


def finish(shell):
    """Return the output of pasted commands, all of which must succeed."""
    output = shell.communicate(timeout=_SECONDS)[0]
    assert shell.returncode == 0, output
    return output


def paste(commands, **options):
    with pasted(commands, **options) as shell:
        return finish(shell)


def repeat(member, count, method, request, response):
    """Make the same call many times."""

    async def run():
        async with AsyncClient(member.endpoint, timeout=_SECONDS) as client:
            for done in range(0, count, 250):
                await asyncio.gather(
                    *(client.call(method, request, response) for _ in range(done, count)[:250])
                )

    asyncio.run(run())


def leak_leases(member, count):
    repeat(member, count, "Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=86400), pb.LeaseGrantResponse)
