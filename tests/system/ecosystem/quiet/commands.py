"""The commands of kvorumctl and etcdctl that run until they are stopped."""

from tests.system.ecosystem.quiet.side import WATCHED, User


class _Command(User):
    def checks(self):
        return [self.works]

    def _ctl(self, *arguments, role=""):
        flags = f"--endpoints={self.side.routes[self.route]}", "--dial-timeout=30s"
        return self.side.start(f"{self.name} {role}".strip(), self.side.ctl, *flags, *arguments)


class _Watch(_Command):
    def start(self):
        self._child = self._ctl("watch", WATCHED, "--rev=1")
        self.works()

    def works(self):
        self._child.check_events(self.side.events)


class _KeepAlive(_Command):
    def start(self):
        self._lease = self.side.client.grant(200).ID  # so that nginx ends the stream between two renewals
        self._child = self._ctl("lease", "keep-alive", f"{self._lease:x}")
        self._child.wait(self._child.lines, "the first renewal")

    def works(self):
        self._child.check_running()
        assert self.side.client.time_to_live(self._lease).TTL > 0, "the lease has expired"


class _Mirror(_Command):
    def start(self):
        prefixes = f"--prefix={WATCHED}", f"--dest-prefix={self.key}"
        self._child = self._ctl("make-mirror", *prefixes, self.side.mirror.members[0].endpoint)
        self.works()

    def works(self):
        copy, key = self.side.mirror.client(self.side.mirror.members[0]), self.key.encode()
        self._child.wait(lambda: copy.get(key) == self.side.events[-1].encode(), "the copy")
        copied = copy.range(key).kvs[0].version
        assert copied == len(self.side.events), f"it copied {copied} of {len(self.side.events)} events"


class _Lock(_Command):
    """One process holds the lock and another waits for it, until the end of the run."""

    def start(self):
        self._holder = self._contend("holder")
        self._holder.wait(self._holder.lines, "the holder's turn")
        self._waiter = self._contend("waiter")
        self._waiter.wait(lambda: self._contenders() == 2, "the waiter's key")

    def last_checks(self):
        return [self.handover]

    def works(self):
        self._holder.check_running()
        self._waiter.check_running()
        assert not self._waiter.lines(), "the waiter did not wait"
        assert self._contenders() == 2, "a lease has expired"

    def handover(self):
        self._holder.process.terminate()
        self._waiter.wait(self._waiter.lines, "the waiter's turn")

    def _contend(self, role):
        return self._ctl("lock", self.key, "--ttl=60", role=role)

    def _contenders(self):
        return self.side.client.range(f"{self.key}/".encode(), f"{self.key}0".encode()).count


class _Elect(_Lock):
    def start(self):
        super().start()
        self._listener = self._ctl("elect", "--listen", self.key, role="listener")
        self.listen("holder")

    def last_checks(self):
        return [self.handover, self.listen]

    def listen(self, leader="waiter"):
        self._listener.wait(lambda: self._listener.lines(leader), "the leader's proposal")

    def _contend(self, role):
        return self._ctl("elect", self.key, role, role=role)


COMMANDS = {
    "watch": _Watch,
    "lease keep-alive": _KeepAlive,
    "make-mirror": _Mirror,
    "lock": _Lock,
    "elect": _Elect,
}
