"""The programs that log in.

Their checks are the methods ``calls`` and ``renewals``. Each makes one attempt, and raises
AssertionError if the program has not recovered yet.
"""

import math
import re
from uuid import uuid4

from tests.support.waiting import wait_until
from tests.system.ecosystem.program import Store
from tests.system.ecosystem.programs import patroni, vault
from tests.system.ecosystem.quiet.libraries import Driver
from tests.system.ecosystem.recovery.disasters import PASSWORD

_LOGIN = {"username": "root", "password": PASSWORD}


class _User:
    def __init__(self, name, disaster, program):
        self.name, self._disaster, self._program = name, disaster, program
        self._key = re.sub(r"\W+", "-", name)

    def prepare(self):
        """Write the data that must survive every disaster."""

    def notice_outage(self):
        """Wait until the program has reacted to the loss of the cluster."""


class _Holder(_User):
    """A program with a lease."""

    _ttl = math.inf

    def renewals(self):
        earlier, self._ttl = self._ttl, self._disaster.time_to_live(self._lease)
        assert self._ttl > earlier, f"the lease has {self._ttl} s left"


class Library(_Holder):
    """One client for each check, so that a call does not get a new token for the renewals."""

    def prepare(self):
        self._disaster.client.put(self._key, "first")  # a driver's get fails without the key

    def start(self):
        self._driver = Driver(self._disaster.start(self.name, *self._program))
        for client in "caller", "holder":
            self._driver.ask(client, "connect", self._disaster.urls, PASSWORD)
            self._driver.ask(client, "get", self._key)  # some libraries log in only with the first call
        self._driver.ask("holder", "lease", self._key)
        self._lease = self._disaster.client.get(self._key).lease
        self.calls()

    def calls(self):
        key, value = f"{self._key}/written", uuid4().hex
        self._driver.ask("caller", "put", key, value)
        assert self._driver.ask("caller", "get", key) == value


class Commands(_Holder):
    def start(self):
        self._lease = self._disaster.grant(90)
        holder = self._ctl("lease", "keep-alive", f"{self._lease:x}")
        holder.wait(holder.lines, "the first renewal")

    def _ctl(self, *arguments):
        flags = f"--endpoints={self._disaster.urls}", f"--user=root:{PASSWORD}", "--dial-timeout=30s"
        return self._disaster.start(f"{self.name} {arguments[0]}", self._program, *flags, *arguments)


class Patroni(_User):
    def start(self):
        store = {"etcd3": {"hosts": self._disaster.addresses, **_LOGIN}}
        self._server = patroni.Server(self._program, self._disaster.directory / "patroni", store)
        self._server.start()
        self._server.wait_for("primary")
        self._disaster.stack.callback(self._server.stop)

    def notice_outage(self):
        wait_until(lambda: not self._server.ask("GET", "/primary"), "the demotion", 120, 0.5)

    def calls(self):
        assert self._server.ask("GET", "/primary").get("role") == "primary", "it is not the primary"
        assert self._server.query("SELECT pg_is_in_recovery()") == "f", "PostgreSQL is read-only"
        assert self._server.ask("PATCH", "/config", {"written": uuid4().hex}), "it cannot write"


class Vault(_User):
    def prepare(self):
        self._launch("vault-init")
        self._secrets = self._server.ask("sys/init", {"secret_shares": 1, "secret_threshold": 1})
        self._server.process.kill()

    def start(self):
        self._launch("vault")
        self._server.token = self._secrets["root_token"]
        self._server.ask("sys/unseal", {"key": self._secrets["keys"][0]})
        self._server.wait_for("sys/health", 200)
        self.calls()

    def calls(self):
        name = uuid4().hex
        self._server.ask(f"cubbyhole/{name}", {"name": name})
        assert name in self._server.ask("cubbyhole?list=true")["data"]["keys"]

    def _launch(self, name):
        store = Store(self._disaster.addresses)
        self._server = vault.Server(self._program, store, self._disaster.directory / name, **_LOGIN)
        self._disaster.stack.callback(self._server.process.kill)
