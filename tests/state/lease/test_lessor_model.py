"""The lessor compared with a simple model, with a clock that the test controls."""

from dataclasses import dataclass, field

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from kvorum import errors
from kvorum.base.keyset import group_keys, number_of
from kvorum.base.large_dict import LargeDict
from kvorum.state.lease import lessor
from kvorum.state.lease.deadlines import Deadlines
from kvorum.state.lease.lessor import Lessor
from tests.support.examples import examples
from tests.support.tables import MemoryTable

pytestmark = pytest.mark.long

IDS = st.integers(1, 8)
KEYS = st.sampled_from([b"a", b"b", b"c", b"d", b"e"])
RETRY = 4.0


@dataclass
class ModelLease:
    """A lease in the model."""

    ttl: int
    remaining: int = 0
    expiry: float | None = None
    asked: float | None = None
    promised: float = 0.0
    keys: set[bytes] = field(default_factory=set)


class LessorMachine(RuleBasedStateMachine):
    """The operations of ``apply`` and of the leader, in any order."""

    @initialize(interval=st.sampled_from([None, 5.0]))
    def begin(self, interval: float | None) -> None:
        self.table = MemoryTable()
        self.interval = interval
        self.minimum = 3
        self.lessor = self.make()
        self.now = 0.0
        self.model: dict[int, ModelLease] = {}
        self.in_log: list[tuple[int, int]] = []

    def make(self) -> Lessor:
        return Lessor(
            self.table, minimum_ttl=self.minimum, checkpoint_interval=self.interval, retry_seconds=RETRY
        )

    @rule(lease_id=IDS, ttl=st.integers(-1, 30))
    def grant(self, lease_id: int, ttl: int) -> None:
        if lease_id in self.model:
            with pytest.raises(errors.EtcdError, match="already exists"):
                self.lessor.grant(lease_id, ttl, self.now)
            return
        granted = self.lessor.grant(lease_id, ttl, self.now)
        assert granted == max(ttl, 1)
        lease = self.model[lease_id] = ModelLease(granted)
        if self.lessor.primary:
            self.restart_countdown(lease)

    def restart_countdown(self, lease: ModelLease) -> None:
        lease.promised, lease.expiry = self.now + lease.ttl, self.now + max(lease.ttl, self.minimum)

    @rule(lease_id=IDS)
    def revoke(self, lease_id: int) -> None:
        if lease_id not in self.model:
            with pytest.raises(errors.EtcdError, match="not found"):
                self.lessor.revoke(lease_id)
            return
        assert self.lessor.revoke(lease_id) == sorted(self.model.pop(lease_id).keys)

    @rule(key=KEYS, lease_id=IDS)
    def put(self, key: bytes, lease_id: int) -> None:
        for lease in self.model.values():
            lease.keys.discard(key)
        if lease_id in self.model:
            self.model[lease_id].keys.add(key)
            self.lessor.attach(key, lease_id)
        else:
            self.lessor.detach(key)

    @rule(lease_id=IDS)
    def keep_alive(self, lease_id: int) -> None:
        lease = self.model.get(lease_id)
        if not self.lessor.primary:
            assert self.lessor.renew(lease_id, self.now) is None
        elif lease is None:
            assert self.lessor.renew(lease_id, self.now) == 0
        elif lease.expiry is not None and lease.expiry <= self.now:
            assert self.lessor.renew(lease_id, self.now) is None
        else:
            if self.lessor.needs_reset(lease_id):
                self.in_log.append((lease_id, 0))
                self.apply_checkpoints()
            assert self.lessor.renew(lease_id, self.now) == lease.ttl
            self.restart_countdown(lease)

    @rule(seconds=st.sampled_from([0.25, 1.0, 3.0, 10.0]))
    def wait(self, seconds: float) -> None:
        self.now += seconds

    @rule()
    def expire(self) -> None:
        due = {
            lease_id
            for lease_id, lease in self.model.items()
            if lease.expiry is not None
            and lease.expiry <= self.now
            and (lease.asked is None or lease.asked + RETRY <= self.now)
        }
        found = self.lessor.expired(self.now)
        assert len(found) == len(set(found))
        assert set(found) <= due
        if len(found) < len(due):
            self.end_election()
            found += self.lessor.expired(self.now)
        assert set(found) == due, "an expired lease is forgotten"
        for lease_id in found:
            assert self.model[lease_id].promised <= self.now, "a client was promised more"
            self.model[lease_id].asked = self.now

    @rule()
    def continue_election(self) -> None:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(lessor, "_STEP_LEASES", 2)
            self.lessor.continue_election()

    def end_election(self) -> None:
        """Give all leases their deadlines."""
        for _ in range(3):  # two sets of old deadlines, and the leases
            self.lessor.continue_election()

    @rule()
    def propose_checkpoints(self) -> None:
        for lease_id, remaining in self.lessor.due_checkpoints(self.now):
            lease = self.model[lease_id]
            assert lease.expiry is not None
            left = lease.expiry - self.now
            assert left <= remaining < left + 1
            assert remaining < lease.ttl
            self.in_log.append((lease_id, remaining))

    @rule()
    def apply_checkpoints(self) -> None:
        for lease_id, remaining in self.in_log:
            self.lessor.checkpoint(lease_id, remaining, self.now)
            if lease_id in self.model:
                self.model[lease_id].remaining = remaining
        self.in_log.clear()

    @rule(extend=st.sampled_from([0.0, 1.0]))
    def promote(self, extend: float) -> None:
        self.apply_checkpoints()
        self.lessor.promote(extend, self.now)
        for lease in self.model.values():
            lease.expiry = self.now + extend + (lease.remaining or max(lease.ttl, self.minimum))
            lease.asked = None
            assert lease.expiry >= lease.promised, "a new leader shortened a lease"

    @rule()
    def demote(self) -> None:
        self.lessor.demote()
        for lease in self.model.values():
            lease.expiry = lease.asked = None

    @rule(minimum=st.sampled_from([1, 3, 8]))
    def restart(self, minimum: int) -> None:
        self.minimum = minimum
        self.lessor = self.make()
        leases = LargeDict(
            {key: lease_id for lease_id, lease in self.model.items() for key in lease.keys}.items()
        )
        self.lessor.reattach(leases, group_keys(leases))
        for lease in self.model.values():
            lease.expiry = lease.asked = None

    @invariant()
    def agrees(self) -> None:
        self.lessor.check_invariants()
        assert sorted(map(number_of, self.lessor.names())) == sorted(self.model)
        for lease_id, lease in self.model.items():
            assert self.lessor.keys(lease_id) == sorted(lease.keys)

    @rule(lease_id=IDS)
    def look(self, lease_id: int) -> None:
        lease = self.model.get(lease_id)
        if lease is not None and lease.expiry is not None:
            told = self.lessor.time_to_live(lease_id, self.now)
            left = int(lease.expiry - self.now)
            assert told == (min(left, lease.ttl) if lease.ttl < self.minimum else left, lease.ttl)

    @rule()
    def look_at_all(self) -> None:
        for lease_id in self.model:
            self.look(lease_id)
        if self.lessor.primary:
            order = [
                self.model[lease_id].expiry or 0.0 for _, lease_id in sorted(self.lessor.expiries(self.model))
            ]
            assert order == sorted(order)


TestLessor = LessorMachine.TestCase
TestLessor.settings = settings(max_examples=examples(150), stateful_step_count=50)


class DeadlineMachine(RuleBasedStateMachine):
    """Deadlines compared with a dict."""

    @initialize()
    def begin(self) -> None:
        self.deadlines = Deadlines[int]()
        self.model: dict[int, float] = {}
        self.now = 0.0

    @rule(name=st.integers(0, 5), times=st.lists(st.integers(0, 20), min_size=1, max_size=40))
    def set(self, name: int, times: list[int]) -> None:
        for at in times:
            self.deadlines.set(name, self.now + at)
            self.model[name] = self.now + at

    @rule(name=st.integers(0, 5))
    def remove(self, name: int) -> None:
        self.deadlines.remove(name)
        self.model.pop(name, None)

    @rule(count=st.integers(1, 3))
    def begin_again(self, count: int) -> None:
        old, self.deadlines = self.deadlines, Deadlines[int]()
        self.model.clear()
        while old.remove_some(count):
            pass
        assert (len(old), old.next_at()) == (0, None)
        old.check_invariants()

    @rule(seconds=st.integers(0, 8))
    def pop(self, seconds: int) -> None:
        self.now += seconds
        due = sorted(at for at in self.model.values() if at <= self.now)
        got = []
        for at, name in self.deadlines.take(self.now, 100):
            assert self.model.pop(name) == at
            got.append(at)
        assert got == due

    @invariant()
    def agrees(self) -> None:
        self.deadlines.check_invariants()
        assert len(self.deadlines) == len(self.model)
        assert all(self.deadlines.get(name) == at for name, at in self.model.items())
        next_at = self.deadlines.next_at()
        assert next_at is None or not self.model or next_at <= min(self.model.values())


TestDeadlines = DeadlineMachine.TestCase
TestDeadlines.settings = settings(max_examples=examples(60), stateful_step_count=40)
