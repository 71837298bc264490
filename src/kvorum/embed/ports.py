"""Ports that stay the same while members stop and start again, also in the next run of the program."""

import json
import os
import socket
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final, final

from kvorum.storage.lock_files import is_in_use

_FILE: Final = "embedded-ports"
"""In the data directory, beside the folder that a repair replaces."""


@final
class ReservedPort:
    """A TCP port on 127.0.0.1 that no other program gets until ``release``.

    A socket is bound to it, but does not listen. So connections are refused, and the member can listen there.
    """

    def __init__(self, wanted: int = 0, *, insists: bool = False) -> None:
        """Reserve the ``wanted`` port. If it is in use, choose a free one, unless the caller ``insists``."""
        self._socket: Final = socket.socket()
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            self._socket.bind(("127.0.0.1", wanted))
        except OSError:
            if not insists:
                self._socket.bind(("127.0.0.1", 0))
        self.number: Final = int(self._socket.getsockname()[1]) or wanted
        if sys.platform != "linux":
            self._socket.close()  # only Linux lets another socket listen, so the port may be taken

    def release(self) -> None:
        self._socket.close()

    def __del__(self) -> None:
        with suppress(AttributeError):  # ``__init__`` has failed
            self.release()


@final
class MemberPorts:
    """The ports of a member for which no flag names others. Its data directory remembers them."""

    def __init__(self, data_dir: str | None) -> None:
        self._data_dir: Final = data_dir
        client, peer = (0, 0) if data_dir is None else _read(data_dir)
        # After a crash of the program, its last member has the ports until it leaves the directory.
        insists = bool(data_dir and client and is_in_use(data_dir))
        self.client: Final = ReservedPort(client, insists=insists)
        self.peer: Final = ReservedPort(peer, insists=insists)
        self.lost: Final = client if client != self.client.number else 0
        """The client port of the last run if another program has it now, or 0."""

    def remember(self) -> None:
        """Record the ports in the data directory, which the member has created. Raises OSError.

        The file needs no sync: without it, the member takes new ports and publishes them.
        """
        ports = self.client.number, self.peer.number
        if self._data_dir is not None and _read(self._data_dir) != ports:
            record = {"client": ports[0], "peer": ports[1], "inode": os.stat(self._data_dir).st_ino}
            Path(self._data_dir, _FILE).write_text(json.dumps(record) + "\n", encoding="ascii")

    def release(self) -> None:
        self.client.release()
        self.peer.release()


def _read(data_dir: str) -> tuple[int, int]:
    """Return the recorded ports, or zeros. A copy of a directory gets its own, so that both can run."""
    with suppress(OSError, ValueError, KeyError, TypeError):
        record = json.loads(Path(data_dir, _FILE).read_bytes())
        client, peer = int(record["client"]), int(record["peer"])
        if record["inode"] == os.stat(data_dir).st_ino and all(0 < one < 1 << 16 for one in (client, peer)):
            return client, peer
    return 0, 0
