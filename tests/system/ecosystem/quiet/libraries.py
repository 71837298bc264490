"""Client libraries, each behind a small driver in its language.

A driver reads commands of four words, ``CLIENT VERB KEY VALUE``. It answers each with a line ``ok RESULT`` or
``error TEXT``, and repeats no call. These are the verbs:

- ``connect`` creates the named client. ``KEY`` is a list of URLs, and ``VALUE`` is root's password or ``-``.
- ``put`` and ``get`` write and read the key.
- ``watch`` prints every value of the key since revision 1, each on a line, in the background.
- ``lease`` puts the key with a lease of 90 s, and keeps that alive in the background.

If the library reports an error of a watch or a renewal, the driver prints ``broken TEXT``.
"""

from tests.system.ecosystem.quiet.side import NGINX, WATCHED, User

_ANSWER = "(?:ok|error) .*"
_BROKEN = "broken .*"
_WRITERS = [f"writer-{number}" for number in range(12)]
"""Each makes one call after a pause. Chance decides whether that uses a connection that has never spoken."""


class Driver:
    """Sends commands to a running driver."""

    def __init__(self, child):
        self.child, self._asked = child, 0

    def ask(self, client, verb, key, value="-"):
        self.child.check_running()
        self.child.process.stdin.write(f"{client} {verb} {key} {value}\n".encode())
        self._asked += 1
        self.child.wait(lambda: len(self.child.lines(_ANSWER)) == self._asked, f"the answer to {verb}")
        status, _, text = self.child.lines(_ANSWER)[-1].partition(" ")
        assert status == "ok", text
        return text


class Library(User):
    """Several clients of one library, so that the traffic of one does not keep another's connection open."""

    def __init__(self, name, side, route, command):
        super().__init__(name, side, route)
        self._command = command
        self._writes = self._breaks = 0

    def start(self):
        self._driver = Driver(self.side.start(self.name, *self._command))
        for client in (*_WRITERS, "reader", "latecomer", "watcher", "holder"):
            self._driver.ask(client, "connect", self.side.routes[self.route])
        self._driver.ask("watcher", "watch", WATCHED)
        self.watch()
        self._driver.ask("holder", "lease", f"{self.key}/leased")

    def checks(self):
        # nginx itself breaks quiet streams.
        return [self.put, self.get, self.watch, self.lease, *([] if self.route == NGINX else [self.unbroken])]

    def last_checks(self):
        return [self.first_call]

    def forgive(self):
        self._breaks = None

    def put(self, clients=_WRITERS):
        for client in clients:
            self._writes += 1
            value = str(self._writes)
            self._driver.ask(client, "put", self.key, value)
            assert self.side.client.get(self.key.encode()) == value.encode(), "the value is not stored"

    def first_call(self):
        self.put(["latecomer"])

    def get(self):
        value = self._driver.ask("reader", "get", WATCHED)
        assert value == self.side.events[-1], f"it read {value!r}"

    def watch(self):
        self._driver.child.check_events(self.side.events)

    def lease(self):
        assert self.side.client.get(f"{self.key}/leased".encode()), "the lease has expired"

    def unbroken(self):
        breaks = self._driver.child.lines(_BROKEN)
        known, self._breaks = self._breaks, len(breaks)
        assert known in (None, len(breaks)), breaks[-1]
