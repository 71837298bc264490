"""The TCP relay behind a link.

It has a thread of its own and uses no clock, so it works while a test blocks its event loop or freezes the
time. Sockets are used only under a lock, and never block. A fault therefore holds as soon as it is set, and
setting it never waits for a client that does not read.
"""

import logging
import os
import select
import socket
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Final, final

from kvorum.embed.links.connection import Connection, Fault, Observer, Resolver

_lock: Final = threading.RLock()
"""All relays share it, so that a fork can take it and then knows all their sockets."""
_open_relays: Final[set[Relay]] = set()


@final
class Relay:
    """Listens on a free port for each member, and passes the connections to it."""

    def __init__(self, routes: Sequence[tuple[str, Resolver]]) -> None:
        """Start to listen. Each route has a local IP address, and a function that finds the member."""
        self.fault = Fault.NONE
        self.observer: Observer | None = None
        self.connections: list[Connection] = []
        self._listeners: Final[dict[socket.socket, Resolver]] = {}
        self._polling: Final = threading.Lock()
        self._process: Final = os.getpid()
        self._thread: Final = threading.Thread(target=self._run, name="kvorum-link", daemon=True)
        with _lock, ExitStack() as sockets:
            self._waker, self._woken = map(sockets.enter_context, socket.socketpair())
            for ip, resolve in routes:
                family = socket.AF_INET6 if ":" in ip else socket.AF_INET
                listener = socket.create_server((ip, 0), family=family, backlog=socket.SOMAXCONN)
                self._listeners[sockets.enter_context(listener)] = resolve
            for each in (self._waker, self._woken, *self._listeners):
                each.setblocking(False)
            self.ports: Final[Sequence[int]] = [each.getsockname()[1] for each in self._listeners]
            self._thread.start()
            self._sockets: Final = sockets.pop_all()
            _open_relays.add(self)

    @property
    def closed(self) -> bool:
        """Whether the relay has ended, or belongs to another process."""
        return self not in _open_relays

    def set_fault(self, fault: Fault) -> None:
        with self.changing():
            self.fault = fault
            for connection in self.connections:
                connection.set_fault(fault)

    def reset(self) -> None:
        with self.changing():
            for connection in self.connections:
                connection.reset()

    @contextmanager
    def changing(self) -> Iterator[None]:
        """Let the caller change connections. What has already arrived is subject to the previous fault."""
        if self._process != os.getpid():
            raise RuntimeError(
                "this process is a fork of the one that made the link, and can only use its clients"
            )
        with _lock:
            if self.closed:
                raise RuntimeError("the link is closed")
            self._wake()
            with self._polling:  # the kernel would not reset a socket for which ``poll`` still waits
                self._advance_all()
            yield
            self._advance_all()

    def close(self) -> None:
        """Reset all connections, stop listening, and wait for the end of the thread."""
        with _lock:
            if not self.closed:
                _open_relays.remove(self)
                self._wake()
        if self._process == os.getpid():
            self._thread.join()

    def _wake(self) -> None:
        with suppress(BlockingIOError):
            self._waker.send(b"\0")

    def _advance_all(self) -> None:
        self._accept()
        for connection in self.connections:
            connection.advance()

    def _accept(self) -> None:
        for listener, resolve in self._listeners.items():
            with suppress(BlockingIOError, ConnectionError):
                while True:
                    self.connections.append(
                        Connection(listener.accept()[0], resolve, self.fault, self.observer)
                    )
                    self.connections[-1].advance()

    def _run(self) -> None:
        try:
            while self._serve_once():
                pass
        except OSError as error:  # such as too many open files
            logging.getLogger("kvorum.embed").error("a link has failed, and closes: %s", error)
        finally:
            with _lock:
                _open_relays.discard(self)
                self._sockets.close()
                for connection in self.connections:
                    connection.reset()

    def _serve_once(self) -> bool:
        """Wait for sockets, and serve those that are ready. Return False if the relay is closed."""
        poll, owners = select.poll(), {}
        with _lock:
            if self.closed:
                return False
            with suppress(BlockingIOError):
                self._woken.recv(4096)
            for each in (self._woken, *self._listeners):
                poll.register(each, select.POLLIN)
            self.connections = [each for each in self.connections if not each.closed]
            for connection in self.connections:
                for descriptor, events in connection.awaited():
                    if events:
                        poll.register(descriptor, events)
                        owners[descriptor] = connection
            self._polling.acquire()
        try:
            ready = poll.poll()
        finally:
            self._polling.release()
        with _lock:
            for descriptor, _ in ready:
                if descriptor in owners:
                    owners[descriptor].advance()
                else:
                    self._accept()
        return True


def _after_fork() -> None:
    """Close the child's copies of the sockets, which would keep connections open after a reset."""
    while _open_relays:
        relay = _open_relays.pop()
        relay._sockets.close()
        for connection in relay.connections:
            connection.close()
    _lock.release()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_lock.acquire, after_in_parent=_lock.release, after_in_child=_after_fork)
