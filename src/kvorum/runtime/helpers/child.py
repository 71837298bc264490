"""The beginning of a separate process that ``process.run`` has started.

Its standard input is a pipe, to which usually nothing is written. However the member ends, the pipe is
closed, and the process exits. It runs at a lower priority than the member. This module has few imports,
because they would delay every snapshot.
"""

import os
import threading
from collections.abc import Callable
from typing import Final

from kvorum.runtime import garbage
from kvorum.runtime.system.priority import lower_priority

DATABASE_REPLACED: Final = 3
"""The exit code of a process that was to read the member's database, but has found another file."""
DATABASE_DAMAGED: Final = 4
"""The exit code of a process that has found damage in the member's database. Its last line says which."""
STANDARD_INPUT: Final = "-"
"""The name of a file that the member writes to the process's standard input."""
NICENESS: Final = 10


def end_with_member(clean_up: Callable[[], None] = lambda: None, niceness: int = NICENESS) -> None:
    """Lower this process's priority. When the member ends, call ``clean_up`` and exit."""
    lower_priority(niceness)
    garbage.own_process()
    garbage.freeze(None)  # so that neither the work nor the exit examines the modules
    threading.Thread(target=_exit_at_end_of_input, args=(clean_up,), daemon=True).start()


def _exit_at_end_of_input(clean_up: Callable[[], None]) -> None:
    while os.read(0, 64):
        pass
    clean_up()
    os._exit(1)
