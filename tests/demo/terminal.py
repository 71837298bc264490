"""Runs ``kvorum demo`` in a pseudo-terminal, and keeps the lines that a user would see."""

import os
import re
import select
import subprocess
import sys
import termios
from contextlib import suppress
from pathlib import Path

import psutil

from tests.support.process import clean_environment
from tests.support.waiting import WaitError, wait_until

KVORUM = str(Path(sys.executable).with_name("kvorum"))
NOTHING_LOST = r"Writes: ([1-9]\d*) acknowledged, [1-9]\d* read back, 0 lost"
_LOG_IN = (
    "import os, signal, sys; os.login_tty(0); signal.signal(signal.SIGHUP, signal.SIG_DFL);"
    " os.execv(sys.argv[1], sys.argv[1:])"
)
_FRAME_END = "\r\n\x1b[J"


def have_ended(processes):
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            if process.is_running() and process.status() != psutil.STATUS_ZOMBIE:
                return False
    return True


class Demo:
    """A demo in an ASCII locale, with its temporary data below ``directory``."""

    def __init__(self, directory, *flags, size=(24, 80)):
        self._keyboard, self.device = os.openpty()
        termios.tcsetwinsize(self.device, size)
        self.first_mode = termios.tcgetattr(self.device)
        self.lines = []
        self.unread = ""
        variables = {"TMPDIR": str(directory), "TERM": "xterm", "LC_ALL": "C", "PYTHONUTF8": "0"}
        self.process = subprocess.Popen(
            [sys.executable, "-S", "-c", _LOG_IN, KVORUM, "demo", *flags],
            stdin=self.device,
            env=clean_environment() | variables,
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.terminate()
        try:
            self.wait_end()
        finally:
            self.process.kill()
            self.hang_up()
            os.close(self.device)

    def hang_up(self):
        if self._keyboard is not None:
            os.close(self._keyboard)
            self._keyboard = None

    def screen(self):
        """Return the text after the last complete redraw."""
        while self._keyboard is not None and select.select([self._keyboard], [], [], 0)[0]:
            self.unread += os.read(self._keyboard, 65536).decode("ascii")
        *frames, self.unread = self.unread.split(_FRAME_END)
        for frame in frames:
            if "\x1b[H" in frame:
                self.lines.clear()
            elif up := re.match(r"\x1b\[(\d+)A", frame):
                del self.lines[-int(up[1]) :]
            self.lines += re.sub(r"\x1b\[\d*[AHJK]", "", frame).split("\r\n")
        return "\n".join(self.lines)

    def wait(self, pattern):
        """Return the match as soon as the screen has one."""
        try:
            return wait_until(lambda: re.search(pattern, self.screen(), re.S), pattern, 60)
        except WaitError as error:
            raise WaitError(f"{error}\n{self.screen()}\n{self.unread}") from None

    def press(self, key, until=""):
        os.write(self._keyboard, key.encode())
        return self.wait(until)

    def wait_end(self):
        def status():
            self.screen()
            return self.process.poll()

        return wait_until(status, "the end of the demo")
