"""One trial. Each answer must be right or an error that names damage, and each remedy must work."""

import base64
import io
import json
import random
import re
import shutil
import signal
from contextlib import closing, redirect_stderr, redirect_stdout, suppress
from pathlib import Path

import psutil

from kvorum.tools.utl.main import main as kvorumutl
from tests.support import process
from tests.support.process import Member, MemberError
from tests.support.waiting import wait_until
from tests.system.faults.damage import faults
from tests.system.faults.damage.sample import FLAGS, PASSWORD, RefusedError, Sample, Session, save_backup
from tests.tools.utl.repair.conftest import database_of

_BLOCKED_SECONDS = 1
"""The timeout of each request to a member that may never answer."""
_CRASHES = signal.SIGBUS, signal.SIGSEGV, signal.SIGABRT
"""How LMDB can end a running member (docs/reference/files.md). Its next start then checks the file."""
_COVERING = {"leases": {"lease"}, "v2": {"v2"}, "members": {"metadata"}}
"""The kinds of losses that announce any difference in a view."""
_NAMING = {"keys": {"key", "doubtful key", "doubtful range"}, "users": {"user"}, "roles": {"role"}}
"""The kinds that must name what differs."""


def utl(*words: object) -> tuple[int, str, str]:
    """Run kvorumutl in this process. Returns its status, output and errors."""
    output, errors = (io.TextIOWrapper(io.BytesIO(), write_through=True) for _ in range(2))
    with redirect_stdout(output), redirect_stderr(errors):
        status = kvorumutl([str(word) for word in words])
    return status, output.buffer.getvalue().decode(), errors.buffer.getvalue().decode()


class Trial:
    """``run`` raises an error at a fault. ``steps`` tells what has happened."""

    def __init__(self, samples: list[Sample], folder: Path, seed: str) -> None:
        self.steps = []
        self._dice = random.Random(seed)
        (self._sample,) = self._dice.choices(samples, (1, 3))
        self._truth = dict(self._sample.truth)
        self._acknowledged = set()
        self._folder, self._root = folder, folder / "data"
        self.member = Member(process.kvorum(), self._root, flags=FLAGS)

    def run(self) -> None:
        mode, sample = self._dice.choice(("stopped", "killed", "running", "running")), self._sample
        source = sample.killed if mode == "killed" else sample.stopped
        path = self._root / faults.choose_file(self._dice, source).relative_to(source)
        if mode == "killed" and path.suffix == ".wal":
            source = sample.killed_after_commit  # in the other, a flag holds the database back for an hour
        shutil.copytree(source, self._root)
        self.steps.append(f"{mode}, {sample.stopped.name} log, {path.suffix or path.name}")
        try:
            if mode == "running":
                self._damage_while_running(path)
            else:
                self.steps[0] += f" {faults.damage(self._dice, path, sample.earlier)}"
            if self._start():
                self.steps.append(f"start: {self._check_serves()}")
            else:
                self.steps.append("start: refused")
                self._repair()
        finally:
            self.member.send_kill()
            with suppress(AssertionError):  # it was never started
                self.member.wait_exit()

    def _start(self) -> bool:
        try:
            self.member.start()
        except MemberError:
            self._check_exit()
            return False
        return True

    def _check_exit(self) -> None:
        status, said = self.member.wait_exit(), self.member.log_tail(4)
        assert status == 1, f"status {status}: {said}"
        last = [record for record in self.member.log_records() if record["level"] == "fatal"][-1]
        assert str(self._root) in last["error"], last
        assert re.search("kvorumutl repair|check --wal-dir", last["error"]), last
        assert not re.search("Traceback|the disk failed|internal error", str(last)), last

    def _put(self, session: Session) -> None:
        key = b"new/%d" % len(self._acknowledged)
        session.put(key, bytes(300))
        self._acknowledged.add(key)

    def _damage_while_running(self, path: Path) -> None:
        member, earlier = self.member.start(), self._sample.earlier[-2:]
        with closing(Session(member)) as session:
            session.log_in()
            for _ in range(4):
                earlier.append(database_of(self._root).read_bytes())
                self._put(session)
                session.commit()
            member.pause()
            wait_until(lambda: psutil.Process(member.pid).status() == psutil.STATUS_STOPPED, "it pauses")
            self.steps[0] += f" {faults.damage(self._dice, path, earlier)}"
            # A damaged mutex can block or end the member without a message (docs/reference/files.md), but
            # the answers that it does give must be right.
            may_block = path.name == "db-lock" and path.exists()
            if may_block:
                session.set_timeout(_BLOCKED_SECONDS)
            member.resume()
            errors = self._work(session)
            wrong, more = self._compare(session, self._sample.history)
        errors |= more
        assert not wrong, f"wrong answers: {wrong}"
        unclear = {name: text for name, text in errors.items() if not re.search("damaged|deleted", text)}
        self.steps.append(f"running: {'refused' if errors else 'right'}")
        if may_block:
            member.kill()
        elif (status := member.stop()) == -signal.SIGTERM:
            assert not unclear, unclear
        elif -status in _CRASHES and path == database_of(self._root):
            assert "Fatal Python error" in member.log_tail(1000), "it prints its stacks"
        else:
            self._check_exit()

    def _work(self, session: Session) -> dict:
        (work,) = self._dice.choices(("reads", "writes", "defragmentation", "backup"), (4, 4, 1, 1))
        self.steps[0] += f", then {work}"
        try:
            if work == "defragmentation":
                session.call("Maintenance/Defragment")
            elif work == "backup":
                backup = save_backup(session, self._folder / "backup")
                said = utl("hashkv", backup, "--rev", self._sample.history.stop)
                assert str(self._truth["hash"]) in said[1], f"a wrong backup: {said}"
            for _ in range(0 if work == "reads" else 2):
                self._put(session)
                session.commit()
        except RefusedError as error:
            return {work: str(error)}
        return {}

    def _compare(self, session: Session, history: range) -> tuple[dict, dict]:
        """Return, by view, the names that differ and whether each is absent; and the errors."""
        seen, errors = session.observe(history)
        wrong = {}
        for name, value in seen.items():
            true = self._truth[name][: len(value)] if name in errors else self._truth[name]
            if value != true:
                keys = {*true, *value} if isinstance(true, dict) else ()
                wrong[name] = {key: key not in value for key in keys if true.get(key) != value.get(key)}
        try:
            if lost := self._acknowledged - session.keys(b"new").keys():
                wrong["keys new"] = dict.fromkeys(lost, True)
        except RefusedError as error:
            errors["keys new"] = str(error)
        return wrong, errors

    def _check_serves(self, losses=()) -> str:
        is_root_new = any(loss["note"].startswith("root is lost") for loss in losses)
        secret = self._root / "member/repair-root-password"
        with closing(Session(self.member)) as session:
            session.log_in(secret.read_text().strip() if is_root_new else PASSWORD)
            wrong, errors = self._compare(session, range(0) if losses else self._sample.history)
            self._put(session)
        if any(loss["kind"] == "authentication" and "v2" in loss["note"] for loss in losses):
            errors.pop("v2", None)
        assert not errors, errors
        assert losses or not wrong, f"wrong answers: {wrong}"
        for view, names in wrong.items():
            for name, is_absent in names.items():
                is_listed = any(_announces(loss, view.split()[0], name, is_absent) for loss in losses)
                assert is_listed, f"{name} of {view} is not among the losses {losses[:8]}"
        return "listed losses" if losses else "right"

    def _repair(self) -> None:
        damaged = self._root.rename(self._folder / "damaged")
        status, output, errors = utl("repair", damaged, "--out", self._root, "--yes", "-w", "json")
        if status:
            self.steps.append("repair: advises a restore")
            self._restore(errors)
            return
        claim = json.loads(output)
        assert claim["result"] != "undamaged", "the member refuses files that the repair calls undamaged"
        self.member.start()
        self.steps.append(f"repair: {self._check_serves(claim['losses'])}")

    def _restore(self, advice: str) -> None:
        assert "Procedure restore-backup" in advice, advice
        assert not re.search("invalid record|fails its check", advice), advice
        source = [self._sample.backup]
        if named := re.search("copy (.+?) out of the directory, .* --skip-hash-check`", advice):
            source = ["--skip-hash-check", shutil.copy(named[1], self._folder / "database")]
        status, _, errors = utl("snapshot", "restore", *source, "--data-dir", self._root)
        assert not status, errors
        with closing(Session(self.member.start())) as session:
            session.log_in()
            assert session.keys(b"key") == self._truth["keys"], "the restored keys differ"


def _announces(loss: dict, view: str, name: bytes, is_absent: bool) -> bool:
    kind = loss["kind"]
    if kind in _NAMING.get(view, ()):
        start, end = (base64.b64decode(loss.get(field, "")) for field in ("name", "end"))
        return name == start or (start <= name and (end == b"\0" or name < end))
    if view == "keys":
        return is_absent and kind in ("revisions", "log entries")
    return kind in ("log entries", *_COVERING.get(view, ())) or (kind, name) == ("authentication", b"root")
