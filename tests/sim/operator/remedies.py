"""Reads the advice that the members report, compares it, and takes the first remedy that applies."""

import re
from itertools import combinations
from typing import Final, final

from kvorum.advice.findings import Finding
from kvorum.advice.obstacles import Obstacle
from kvorum.advice.remedies import Remedy, RemedyKind
from kvorum.base.procedures import rejoin_member
from kvorum.sim.trace import ViolationError
from kvorum.storage.layout import IDENTITY_FILE
from tests.sim.operator.commands import member_remove, member_update
from tests.sim.operator.hosts import Hosts
from tests.sim.operator.writes import WriteChecker
from tests.sim.storms.member import StormMember

READING_SECONDS: Final = 5.0
"""For so long, neither the hosts nor the advice must change before the operator acts."""
_ENDS_BY_ITSELF: Final = (
    Obstacle.NO_FLAGS,
    Obstacle.UNREACHABLE,
    Obstacle.NO_HEALTHY_VOTER,
    Obstacle.OWN_DISK,
)
"""The simulated faults that cause these waits end without an operator."""
_BY_ITS_FLAGS: Final = (RemedyKind.FOUND_ANEW,)
"""An empty member that may found a cluster has another way out than one that may only join."""
_ABOUT_ITSELF: Final = (
    RemedyKind.CONFIRM_NEW,
    RemedyKind.MOVE_BACK,
    RemedyKind.SWAP_BACK,
    RemedyKind.REJOIN,
    RemedyKind.REMOVE_GONE,
    RemedyKind.TAKE_NAME,
    RemedyKind.RESTART,
    RemedyKind.EMPTY,
    RemedyKind.STOP_CLONE,
    RemedyKind.STOP_FORCED,
    RemedyKind.REPLACE_DISK,
)


def _advice_of(host: StormMember) -> Finding | None:
    if host.exits_as_removed and rejoin_member(host.config.name) in host.exit_advice:
        remedies = (Remedy(RemedyKind.EMPTY, (host.config.name,)),)
        return Finding(
            "action", "", host.config.name, "", "it was removed", host.exit_advice, remedies=remedies
        )
    waits = [] if host.self_repair is None else host.self_repair.shell.waits
    return next(
        (one.why for one in waits if one.why.is_urgent and one.why.obstacle not in _ENDS_BY_ITSELF), None
    )


def _problems(host: StormMember) -> list[Finding]:
    if host.running is not None:
        return list(host.running.node.problems.current())
    return [] if host.self_repair is None else list(host.self_repair.shell.problems.current())


def _has_printed(host: StormMember, advice: Finding) -> bool:
    return advice.advice in (host.exit_advice, *(problem.advice for problem in _problems(host)))


def _text(remedies: tuple[Remedy, ...]) -> str:
    return ", ".join(" ".join((one.kind.name, *one.names)) for one in remedies)


@final
class Remedies:
    """An operator who trusts the advice, and checks only the conditions that its text names."""

    def __init__(self, hosts: Hosts, writes: WriteChecker) -> None:
        self._hosts: Final = hosts
        self._writes: Final = writes
        self._last: dict[StormMember, tuple[Remedy, ...]] = {}
        self._since = 0.0

    def follow(self) -> None:
        """Take at most one remedy. Call it regularly."""
        hosts, now = self._hosts, self._hosts.cluster.loop.now
        advice = {one: why for one in (*hosts.members, *hosts.clones) if (why := _advice_of(one))}
        # The advice of the others changes with each restart of a member that exits.
        advice = {one: why for one, why in advice.items() if one.exits_as_removed} or advice
        if (remedies := {host: why.remedies for host, why in advice.items()}) != self._last:
            self._last, self._since = remedies, now
        if now < max(self._since, hosts.changed_at) + READING_SECONDS:
            return
        self._compare()
        self._end_mounts()
        for host, why in hosts.dice.sample(list(advice.items()), len(advice)):
            for remedy in why.remedies if _has_printed(host, why) else ():
                if self._take(host, remedy, why):
                    hosts.note(f"operator: has followed the advice of {host.name}: {_text((remedy,))}")
                    self._since = now
                    return

    def _end_mounts(self) -> None:
        """Do what the problem ``directory`` advises. The report of that problem is not simulated."""
        hosts = self._hosts
        for host in hosts.members:
            if host.volume.hidden is None:
                continue
            if hosts.round.is_forked:  # the members have founded an empty cluster, and the volumes are wanted
                hosts.stop(host)
                hosts.start(host)
            else:
                hosts.uncover(host)

    def _compare(self) -> None:
        hosts, last = self._hosts, self._last
        own = {one for one in last if any(remedy.kind in _ABOUT_ITSELF for remedy in last[one])}
        own |= {one for one in last if last[one][-1].kind in _BY_ITS_FLAGS}
        general = [one for one in hosts.members if one in last and one not in own]
        for one, other in combinations(general, 2):
            if last[one] != last[other] and hosts.reached_by(one) == hosts.reached_by(other):
                what = f"{one.name} advises {_text(last[one])}, but {other.name} {_text(last[other])}"
                raise ViolationError("same-advice", what)

    def _take(self, host: StormMember, remedy: Remedy, why: Finding) -> bool:
        """Carry out a remedy, and return whether it applies."""
        hosts, cause = self._hosts, why.cause
        is_about_others = remedy.kind in (RemedyKind.FINISH_RESTORE, RemedyKind.UNLIST_STRANGER)
        named = [one for one in hosts.members if one.config.name in remedy.names and not is_about_others]
        match remedy.kind:
            case _ if host in hosts.clones:
                hosts.stop(host)
            case (
                RemedyKind.START
                | RemedyKind.FINISH
                | RemedyKind.FINISH_RESTORE
                | RemedyKind.FOUND
                | RemedyKind.EARLIER_FILES
                | RemedyKind.UNLIST_STRANGER
            ):
                return any(map(hosts.bring_back, named or hosts.members))
            case RemedyKind.CONFIRM_COPY if not any(one.name in hosts.round.lost for one in named):
                for one in named:
                    one.volume.unlink(str(one.config.member_path / IDENTITY_FILE))
            case RemedyKind.FORCE if not hosts.is_healthy:
                self._force(named[0])
                if hosts.dice.random() < 0.5:  # otherwise the others exit, and repeat this part of the advice
                    self._empty([one for one in hosts.members if one is not named[0]], cause)
            case RemedyKind.NEWER_FILES if not hosts.is_healthy:
                if not any(map(hosts.bring_back, named)):
                    self._empty(named, cause)
            case RemedyKind.REPAIR if not hosts.is_healthy:
                return self._force_instead(remedy)
            case RemedyKind.CHOOSE:
                self._choose(cause)
            case RemedyKind.EMPTY | RemedyKind.REJOIN:
                self._empty(self._forced_by_mistake(host, why) or [host], cause)
            case RemedyKind.UPDATE_MEMBER | RemedyKind.SEPARATE_COPY | RemedyKind.ANNOUNCE_COPY if (
                hosts.cluster.leader() is not None
            ):
                hosts.cluster.spawn(member_update(hosts, (named or [host])[0]))
            case RemedyKind.TAKE_NAME:
                hosts.cluster.spawn(member_remove(hosts, host))
            case RemedyKind.RESTART:
                hosts.stop(host)
                hosts.start(host)
            case RemedyKind.REPLACE_DISK:
                hosts.wipe(host)
                hosts.start(host)
            case _:
                return False
        return True

    def _force(self, host: StormMember) -> None:
        """Force a member. If its last start was forced too, do what ``REPEATED_FORCE`` would advise."""
        if host.self_repair is not None and host.self_repair.shell.records.identity().was_forced:
            self._hosts.stop(host)
            host.volume.unlink(str(host.config.member_path / IDENTITY_FILE))
        self._hosts.force(host)

    def _forced_by_mistake(self, host: StormMember, why: Finding) -> list[StormMember]:
        """Return the members that a removed one offers to stop instead, if it has more writes than they."""
        hosts, required = self._hosts, self._writes.required
        if not hosts.round.is_forked or (offer := re.search(r"stop (.*?) instead", why.advice)) is None:
            return []
        forced = [one for one in hosts.members if one.config.name in offer[1].split(", ")]
        best = max((*forced, host), key=lambda one: len(hosts.keys_of(one) & required))
        return forced if best is host else []

    def _force_instead(self, remedy: Remedy) -> bool:
        """Take the alternative to ``kvorumutl repair``, which is not simulated."""
        hosts = self._hosts
        for host in hosts.members:
            if host.config.name == remedy.option:
                hosts.round.is_forked = True
                self._force(host)
                return True
        return False

    def _choose(self, cause: str) -> None:
        """Keep the history with the most acknowledged writes, among those that the cause lists."""
        hosts, required = self._hosts, self._writes.required
        if running := [one for one in hosts.clones if one not in hosts.stopped]:
            hosts.stop(*running)
            return
        groups = [
            [one for one in hosts.members if one.config.name in names.split(" and ")]
            for names in re.findall(r"that of (.*?) \(", cause)
        ]
        kept = max(groups, key=lambda group: max(len(hosts.keys_of(one) & required) for one in group))
        self._empty([one for group in groups for one in group if one not in kept], cause)

    def _empty(self, members: list[StormMember], cause: str) -> None:
        """Move directories away. That may cost writes only if the operator has caused a second history."""
        hosts = self._hosts
        if hosts.is_healthy:
            raise ViolationError("full-strength", f"a healthy majority needs an operator: {cause}")
        excused = set(hosts.excused)
        for member in members:
            hosts.wipe(member)
        if not hosts.round.is_forked:
            hosts.excused.intersection_update(excused)
        hosts.start(*members)
