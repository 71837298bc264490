"""The facts about a host from which ``comparison.py`` decides whether it is excused for not serving."""

from typing import Final, final

from kvorum.member.integrity.states import DataState
from tests.sim.operator.comparison import Sample, Service
from tests.sim.operator.hosts import Hosts
from tests.sim.storms.member import StormMember


def _can_describe_log(host: StormMember) -> bool:
    return host.config.auto_repair and host.volume.exists(str(host.config.wal_path))


def _has_left_all(host: StormMember) -> bool:
    return host.running is not None and len(host.running.node.cluster.members) == 1


@final
class HostSituation:
    """A host among the others at the start of a client's request. ``first_id`` is its ID before the task."""

    def __init__(self, hosts: Hosts, host: StormMember, first_id: int) -> None:
        self._hosts: Final = hosts
        self._host: Final = host
        self._first_id: Final = first_id
        self._done: Final = hosts.round
        self._reached: Final = [member for member in hosts.reached_by(host) if member not in hosts.stopped]
        without_own_files = self._done.lost | self._done.copied | self._done.unmounted
        self._trusted: Final = {member.name for member in self._reached} - without_own_files
        self._waiting: Final = sum(member.waits_for_directory for member in self._reached)
        has_moved_as_copy = host.name in self._done.copied and host.name in self._done.unannounced
        self._is_copy: Final = host in hosts.clones or has_moved_as_copy
        others = [member for member in hosts.members if member is not host]
        self._is_among_etcd: Final = not any(member.config.auto_repair for member in others)
        self._state: Final = None if host.self_repair is None else host.self_repair.shell.state

    def sample(self, service: Service) -> Sample:
        """Return the result of the request together with the facts. ``Sample`` says what each one means."""
        return Sample(
            service,
            was_forced_beside_leader=self._host.name in self._done.forced_beside_leader,
            is_unannounced_copy=self._is_copy and self._host not in self._hosts.separate,
            lacks_trusted_majority=self._lacks_trusted_majority(),
            misses_a_status=self._misses_a_status(),
            waits_for_directory=self._waits_for_directory(),
            waits_beside_other_history=self._waits_beside_other_history(),
            exits_as_removed=self._host.exits_as_removed,
            has_joined_empty=self._has_joined_empty(),
            is_beside_refused_force=self._is_beside_refused_force(),
            is_outdated_among_etcd=self._is_outdated_among_etcd(),
        )

    def _is_majority(self, count: int) -> bool:
        return 2 * count > len(self._hosts.members)

    def _lacks_trusted_majority(self) -> bool:
        return self._is_majority(len(self._reached)) and not self._is_majority(len(self._trusted))

    def _misses_a_status(self) -> bool:
        return sum(map(_can_describe_log, self._reached)) < len(self._hosts.members)

    def _waits_for_directory(self) -> bool:
        if self._host.waits_for_directory:
            return True
        return self._waiting > 0 and not self._is_majority(len(self._reached) - self._waiting)

    def _waits_beside_other_history(self) -> bool:
        may_have_two_histories = self._done.is_forked or self._done.has_new_ids
        return may_have_two_histories and self._state in (DataState.OTHER_HISTORY, DataState.REMOVED)

    def _has_joined_empty(self) -> bool:
        has_lost_files = self._host.name in self._done.lost or self._host.name in self._done.unmounted
        return has_lost_files and self._host.id != self._first_id

    def _is_beside_refused_force(self) -> bool:
        return bool(self._done.forced_beside_leader) and not any(map(_has_left_all, self._hosts.members))

    def _is_outdated_among_etcd(self) -> bool:
        return self._is_among_etcd and (self._host.name in self._done.lost or self._done.has_new_ids)
