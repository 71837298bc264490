"""A member on a disk of its own, and the power of both."""

import os
import random
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from kvorum.storage.mvcc.sync_record import forget_record
from tests.support import process
from tests.support.process import Member, Program
from tests.system.faults.power.disk import Disk
from tests.system.faults.power.inspection import inspect

NO_FSYNC, NO_ROLLBACK = "no-fsync", "no-rollback"
_FLAGS = ("--enable-v2", "--max-wals=2", "--snapshot-catchup-entries=30")
_JOINS_ANEW = "the member will join its cluster anew"
_OWN_GROUP = ("setsid", "setpriv", "--pdeathsig=KILL")
"""A cut kills the member's helper processes together with it, and the member never outlives the run."""


@dataclass
class Trial:
    """What the machines of one scenario share. ``control`` is a deliberate fault for the checks to find."""

    rng: random.Random
    flags: Sequence[str] = ()
    control: str = ""
    seen: Counter[str] = field(default_factory=Counter)


class Machine:
    """A member, its disk, and the format that its database had after the last cut."""

    def __init__(self, name: str, disk: Disk, trial: Trial) -> None:
        self.name, self.disk, self._trial = name, disk, trial
        self.member = Member(process.kvorum(), disk.path / "data", name=name)
        self.snap, self.wal = (self.member.data_dir / "member" / folder for folder in ("snap", "wal"))
        self.database = self.snap / "db"
        self.is_on = False
        self.stored_format = 0
        self._checked_lines = 0

    def start(self, program: Program | None = None) -> None:
        """Start the member, by default of this release, and do not wait for it."""
        program, trial = program or process.kvorum(), self._trial
        self.member.program = Program(program.name, (*_OWN_GROUP, *program.command))
        self.member.flags = (*_FLAGS, f"--snapshot-count={trial.rng.choice([40, 150, 1000])}", *trial.flags)
        if trial.control == NO_FSYNC:
            self.member.flags += ("--unsafe-no-fsync",)
        self.member.start(wait=False)
        while self.member.running and os.getpgid(self.member.pid) != self.member.pid:
            os.sched_yield()
        self.is_on = True

    def stop(self) -> None:
        """Stop the member with SIGTERM."""
        self.is_on = False
        self.member.stop()

    def kill(self) -> None:
        """Kill the member and its helpers. The page cache keeps their writes."""
        if self.is_on:
            self.is_on = False
            with suppress(ProcessLookupError):
                os.killpg(self.member.pid, signal.SIGKILL)
            self.member.wait_exit()

    def arm(self, opcode: int, skipped: int, others: Sequence[Machine] = ()) -> None:
        """Cut the power at a later write or flush of the disk. The other members die at the same moment."""
        self.disk.ask("arm", opcode, skipped, [machine.member.pid for machine in (self, *others)])

    def cut(self) -> None:
        """Cut the power now, unless it is off already."""
        self.disk.ask("cut", [self.member.pid] if self.member.running else [])
        self.is_on = False
        self.member.wait_exit()

    def check_alive(self) -> None:
        """Fail if the member has exited by itself."""
        if self.is_on and not self.member.running:
            status = self.member.wait_exit()
            assert status == -signal.SIGKILL, (
                f"{self.name} has exited with status {status}:\n{self.member.log_tail(5)}"
            )

    def check_undamaged(self) -> None:
        """Fail if the member has reported damage or a lost log since the last call."""
        lines, self._checked_lines = self.member.log_lines[self._checked_lines :], len(self.member.log_lines)
        reports = [line for line in lines if "damage" in line or _JOINS_ANEW in line]
        assert not reports, f"{self.name} has taken a power cut for damage: {reports[0]}"

    def power_on(self, *, is_intact: bool = True) -> None:
        """Mount the disk again after a cut. Check the files if they must be those of a complete member."""
        trial = self._trial
        self.disk.power_on()
        trial.seen["disks cut"] += 1
        trial.seen["disks cut with an unfinished copy of the database"] += any(self.snap.glob("*tmp*"))
        if trial.control == NO_ROLLBACK:
            forget_record(str(self.database))
        elif is_intact and not trial.control:
            self.stored_format = inspect(self.database, trial.seen)
            if trial.rng.random() < 0.2:  # not always, because it rolls back, which the start must do too
                self._verify()

    def _verify(self) -> None:
        command = [Path(sys.executable).with_name("kvorumutl"), "verify", self.member.data_dir]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert not done.returncode, f"kvorumutl verify of {self.name}: {done.stdout} {done.stderr}"
        self._trial.seen["directories verified by kvorumutl"] += 1
