"""The doctor's checks of the quorum and the members, and the commands that replace a member.

Advice that removes a member needs proof from the cluster itself (``reach.py``). A member that returns by
itself gets no such advice, because an operator's removal would keep it out. No command has
``--force-new-cluster``; ``survivor.py`` says why.
"""

import shlex
from collections import Counter
from collections.abc import Iterator
from typing import Final, final

from kvorum.base.findings import DELETED
from kvorum.base.limits import FEWEST_VOTERS_AFTER_REMOVAL
from kvorum.diagnosis.doctor.facts import Facts, MemberFacts
from kvorum.diagnosis.doctor.findings import (
    Level,
    Trouble,
    backup_command,
    endpoints_of,
    keys_text,
    name_of,
    names_of,
    trouble_of,
)
from kvorum.diagnosis.doctor.self_repair import duration_text
from kvorum.diagnosis.members import LocatedMember, alarms_of, is_among, is_corrupt, leader_of
from kvorum.diagnosis.repair_status import BLANK, RETIRED, Sighting, has_flags
from kvorum.diagnosis.shell import Shell
from kvorum.diagnosis.survivor import best_survivor, better_way
from kvorum.proto.checkup_pb2 import CurrentProblem

DAMAGE: Final = "damage"
"""The kind of problem whose remedy depends on the other members."""
_NO_QUORUM_HERE: Final = "The members that respond have no quorum"
_CHECK_THE_OTHERS: Final = (
    "The other members may be down, or they may have a quorum without these. Check that on their machines."
    " Then start the members that are down, or repair the network between them."
)
_AFTER_ADD: Final = (
    "After 'member add', move its data directory aside instead of deleting it. Start it with an empty data"
    " directory, its former settings, and those that this command prints."
)
_WAITS: Final = "The last command waits until it has caught up, and gives it a vote."
_AGAIN: Final = "Then run doctor again."
_TO_CHECK: Final = " To check the result:"
_LAST_RESORT: Final = " Rebuilding the cluster from a survivor is the last resort. "
_BY_ITSELF: Final = "Do not remove or add it by hand."
_EMPTY_START: Final = "start it with an empty data directory and --auto-join, and it replaces its old ID."


@final
class Membership:
    """The members that work, as far as that is known, and what follows for the cluster."""

    def __init__(self, facts: Facts, shell: Shell) -> None:
        self._facts: Final = facts
        self._shell: Final = shell
        self._ctl: Final = shell.ctl
        self.voters: Final = [one for one in facts.members if not one.member.is_learner]
        self.following: Final = [one for one in self.voters if one.status and one.status.leader_id]
        """The voters that answer and have a leader."""
        self._quorum: Final = len(self.voters) // 2 + 1
        stuck = {probe.endpoint for probe in facts.probed.probes if probe.problem and not probe.members}
        confirmed = [one for one in self.following if one.endpoint not in stuck]
        is_served = len(self.following) >= self._quorum and bool(confirmed)
        self.has_quorum: Final = facts.reach.has_read or is_served
        """Whether a quorum is proven."""
        located = [LocatedMember(member.member, status=member.status) for member in facts.members]
        failing = [one.member.id for one in self.voters if one.endpoint in stuck or self._why_silent(one)]
        self.can_lose: Final = facts.reach.can_lose(located, failing)
        self.broken_links: Final = facts.reach.broken_links(located)
        leader_id = leader_of(located)
        self.leader: Final = next((one for one in facts.members if one.member.id == leader_id), None)
        self._silent: Final = [one for one in self.voters if not one.status]
        self._learners: Final = [one for one in facts.members if one.member.is_learner]
        self._statuses: Final = [one.status for one in facts.members if one.status]
        self._is_corrupt: Final = is_corrupt(self._statuses)
        """While this is so, no learner is promoted, because it may have wrong data or copy it."""
        self._admits: Final = any(has_flags(one.repair) for one in self.following)
        """Whether the cluster admits members that join by themselves."""

    @property
    def has_running_majority(self) -> bool:
        """Whether the cluster has a quorum, or lacks one although a majority runs."""
        if len(self.following) >= self._quorum:
            return True
        if self.broken_links and len(self.voters) - len(self._silent) >= self._quorum:
            return True
        return self.has_quorum or len(self._facts.with_leader) > len(self._facts.leaderless)

    def state_of(self, one: MemberFacts) -> str:
        """Return up, down, unreachable (only from here), or unknown."""
        if one.status:
            return "up"
        return {True: "unreachable", False: "down", None: "unknown"}[self._is_connected(one)]

    def _is_connected(self, one: MemberFacts) -> bool | None:
        return self._facts.reach.is_connected(one.member.id)

    def _why_silent(self, one: MemberFacts) -> str:
        """Return why a member without a status fails at an address where it should serve, or ""."""
        urls = () if one.status else one.member.client_urls
        return next((why for at, why in self._facts.silent.items() if is_among(at, urls)), "")

    def _sighting(self, one: MemberFacts) -> Sighting | None:
        """Return the process that has a member's ID, or that waits to take its place."""
        for seen in self._facts.sightings:
            is_heir = seen.status.name == one.member.name and seen.status.state in (BLANK, RETIRED)
            if seen.status.member_id == one.member.id or (is_heir and not self._is_connected(one)):
                return seen
        return None

    def _is_joining(self, one: MemberFacts) -> bool:
        """Return whether a learner will ask for its promotion. After 'member add', it has no name."""
        seen = self._sighting(one)
        status = seen.status if seen else one.repair
        if status is not None:
            return one.member.is_learner and has_flags(status) and not status.stays_learner
        return one.member.is_learner and self._admits and bool(one.member.name) and not one.member.client_urls

    def findings(self) -> Iterator[Trouble]:
        """Yield the findings about the quorum, each member, and the alarm CORRUPT."""
        if self._facts.is_behind_proxy:
            return
        full = self._facts.reach.full
        if not self._facts.members:
            yield from (_refuses_clients("", endpoint) for endpoint in sorted(full.values()))
            if self._facts.leaderless or not full:
                yield from self._with_survivor(self._silence())
        elif not self.voters:
            yield from self._with_survivor(self._only_learners())
        # Voters that refuse only the caller may be working.
        if self.voters and not self.has_quorum:
            hidden = sum(one.is_hidden for one in self._silent)
            if len(self.following) + hidden < self._quorum or len(self._silent) < len(self.voters):
                yield from self._with_survivor(self._no_quorum())
        yield from self._corruption()
        for one in self._facts.members:
            if self._is_joining(one):
                yield from self._joining(one)
            if one.status:
                yield from self._cut_off(one)
                yield from self._damage(one)
            elif one.member.id in full:
                yield _refuses_clients(name_of(one), full[one.member.id])
            elif self._is_joining(one):
                continue
            elif seen := self._sighting(one):
                yield from self._waiting(one, seen)
            elif not one.is_hidden or self._is_connected(one) is False:
                yield self._absence(one)
        yield from self._missing_vote()

    # --- the quorum ---------------------------------------------------------------------------------------

    def _with_survivor(self, quorum: Trouble) -> Iterator[Trouble]:
        """Yield a finding about the quorum, and the best survivor. Without the flags, both are one."""
        facts = self._facts
        if self.has_running_majority or (quorum.level, quorum.check) != ("action", "quorum"):
            yield quorum
        elif instead := better_way(facts):
            yield quorum._replace(advice=f"{instead} {quorum.advice}")
        elif (survivor := best_survivor(facts)) is None:
            yield quorum
        elif facts.sightings or any(has_flags(one.repair) for one in facts.members):
            yield from (quorum, survivor)
        else:
            evidence = f"{quorum.evidence} {survivor.summary}: {survivor.evidence}"
            advice = f"{quorum.advice.removesuffix(_TO_CHECK)}{_LAST_RESORT}{survivor.advice}{_TO_CHECK}"
            yield quorum._replace(evidence=evidence, advice=advice)

    def _silence(self) -> Trouble:
        commands = [self._ctl("endpoint", "health")]
        if self._facts.leaderless and (led := self._facts.with_leader):
            summary = f"There is no leader at {', '.join(self._facts.leaderless)}"
            evidence = f"The metrics of {', '.join(led)} show a leader, so the cluster may have a quorum."
            advice = "Check the network between the members. To examine those that have a leader:"
            commands = [self._ctl("doctor", endpoint=",".join(led))]
            return Trouble("action", "member", "", summary, evidence, advice, commands)
        if self._facts.sightings and not any(one.status.leader_id for one in self._facts.sightings):
            evidence = f"There is no leader at {', '.join(one.endpoint for one in self._facts.sightings)}."
            advice = _CHECK_THE_OTHERS + _TO_CHECK
            return Trouble("action", "quorum", "", _NO_QUORUM_HERE, evidence, advice, commands)
        if leaderless := self._facts.leaderless:
            evidence = f"The metrics of {', '.join(leaderless)} show no leader."
            advice = f"{_CHECK_THE_OTHERS} To check the result:"
            return Trouble("action", "quorum", "", _NO_QUORUM_HERE, evidence, advice, commands)
        advice = "Start the members. If they run, check the endpoints, certificates and disks. Then try:"
        return Trouble("action", "quorum", "", "No member responds", self._facts.problem, advice, commands)

    def _only_learners(self) -> Trouble:
        """Return a finding in any case: a learner may report its last leader until there is a new one."""
        evidence = f"Only learners respond: {names_of(self._learners)}."
        if failed := self._facts.given.failed:
            evidence += f" There is no status from {', '.join(failed)}."
        if leaderless := [one for one in self._learners if not (one.status and one.status.leader_id)]:
            evidence += f" There is no leader at {names_of(leaderless)}."
        advice = "Add the endpoints of the voters, and run doctor again."
        if failed or leaderless:
            advice = (
                f"Check on their machines whether the voters run, and start those that are down. {advice}"
            )
            return Trouble("action", "quorum", "", "No voter responds", evidence, advice, [])
        evidence += " A learner reports its last leader, which does not prove a quorum."
        return Trouble("warning", "quorum", "", "The voters were not examined", evidence, advice, [])

    def _no_quorum(self) -> Trouble:
        evidence = (
            f"Voters that respond and have a leader: {len(self.following)} of {len(self.voters)}. Writes "
            f"need {self._quorum}."
        )
        if self.following:
            evidence += f" A linearizable read has failed at {names_of(self.following)}."
        if len(self.following) >= self._quorum:
            summary = "The cluster has a leader, but serves no reads"
            advice = "If no other finding explains it, look for the cause in the leader's log."
        elif len(self.following) + len(self._silent) < self._quorum:
            summary = "The cluster has no quorum"
            advice = "Start the members that are down, or repair the network between their peer URLs."
        else:
            summary, advice = _NO_QUORUM_HERE, _CHECK_THE_OTHERS
        commands = [self._ctl("endpoint", "health")]
        return Trouble("action", "quorum", "", summary, evidence, f"{advice} To check the result:", commands)

    def _missing_vote(self) -> Iterator[Trouble]:
        """Yield a finding if one more voter would let the cluster survive one more failure."""
        count = len(self.voters)
        if count % 2 or not count or not self.has_quorum or self._is_corrupt:
            return
        evidence = f"The cluster has {count} voters, and survives no more failures than with {count - 1}."
        is_expected = any(one.status.state in (BLANK, RETIRED) for one in self._facts.sightings)
        if any(map(self._is_joining, self._learners)) or (is_expected and self._admits):
            return
        if ready := [one for one in self._learners if one.status or self._is_connected(one)]:
            name = name_of(ready[0])
            yield Trouble(
                "action" if count == 2 else "warning",
                "voters",
                name,
                f"{name} is a learner, so it has no vote",
                evidence,
                "Promote it. The command waits until it has caught up:",
                [self._promotion(f"{ready[0].member.id:x}", self._endpoints_without(ready[0]))],
            )
        elif count == 2 and not self._learners:
            advice = "Add a third member ('member add --learner'), start it, and promote it."
            if self._admits:
                advice = "Start a third member with --auto-join, unless one is being repaired at this moment."
            yield Trouble("warning", "voters", "", "One failure stops the cluster", evidence, advice, [])

    # --- one member ---------------------------------------------------------------------------------------

    def _cut_off(self, one: MemberFacts) -> Iterator[Trouble]:
        if one.status and not one.status.leader_id and self.has_quorum:
            name, urls = name_of(one), ", ".join(one.member.peer_urls)
            yield Trouble(
                _level_of(one),
                "member",
                name,
                f"{name} is cut off",
                "It responds, but it has no leader.",
                f"Check that its peers reach it at {urls}, and that it reaches them. To check the result:",
                [self._ctl("endpoint", "status", endpoint=one.endpoint)],
            )

    def _joining(self, one: MemberFacts) -> Iterator[Trouble]:
        """Yield a finding for a learner that joins, unless it reports an obstacle itself."""
        name, seen = name_of(one), self._sighting(one)
        if any(problem.kind == "join" for problem in (seen.status.problems if seen else one.problems)):
            return
        evidence = "It is a learner, and becomes a voter by itself once it has the data."
        advice = f"{_BY_ITSELF} Run doctor again in a minute."
        if not (one.status or seen or self._is_connected(one)):
            evidence += f" But it does not respond, at the peer URL {', '.join(one.member.peer_urls)}."
            advice = "Check that it runs. Until it is a voter or is removed, no other member can join."
            advice += f" If its host is gone, run `{self._removal(one)}`."
        yield Trouble("warning", "join", name, f"{name} is joining the cluster", evidence, advice, [])

    def _waiting(self, one: MemberFacts, seen: Sighting) -> Iterator[Trouble]:
        """Yield a finding for a member that has data, but serves no clients. The others report themselves."""
        if seen.status.state in (BLANK, RETIRED) or not self.has_quorum:
            return
        if any(problem.kind in ("directory", "lost-log") for problem in seen.status.problems):
            return
        name, evidence = (
            name_of(one),
            f"It responds to health probes at {seen.endpoint}, but not to client requests.",
        )
        advice = "It serves clients once it has caught up. Run doctor again in a minute."
        if not seen.status.leader_id:
            evidence += " It has no leader."
            urls = ", ".join(one.member.peer_urls)
            advice = f"Check that its peers reach it at {urls}, and that it reaches them."
        yield Trouble(_level_of(one), "member", name, f"{name} waits for the cluster", evidence, advice, [])

    def _removal_by_leader(self, one: MemberFacts) -> str:
        """Return what ``--auto-remove-after`` will do with an unreachable member."""
        status = self.leader.repair if self.leader else None
        if status is None or not status.auto_remove_after_seconds:
            return ""
        if not one.member.is_learner and len(self.voters) <= FEWEST_VOTERS_AFTER_REMOVAL:
            return f" The leader does not remove it, because it keeps {FEWEST_VOTERS_AFTER_REMOVAL} voters."
        after = duration_text(status.auto_remove_after_seconds)
        return (
            f" The leader removes it once it has been unreachable for {after}. If it returns, it joins as a "
            "new member."
        )

    def _absence(self, one: MemberFacts) -> Trouble:
        member, name, is_connected = one.member, name_of(one), self._is_connected(one)
        peers = [other for other in self.voters if other.member.id in self._facts.reach.connections]
        if is_connected and (problem := self._why_silent(one)):
            evidence = f"It runs, because it is connected to {names_of(peers)}. From here: {problem}"
            advice = "Look for the cause in its log. Also check its --listen-client-urls and the firewall."
            summary = f"{name} does not serve clients"
            return Trouble(_level_of(one), "member", name, summary, evidence, advice, [])
        if is_connected:
            evidence = f"It runs, because it is connected to {names_of(peers)}. From here: {one.problem}"
            advice = (
                "That is normal through a tunnel, but it is unknown whether this member serves clients. To"
                " check that, add an address of it to --endpoints."
                " If clients cannot reach it either, check its --advertise-client-urls and the firewall."
            )
            summary = f"{name} cannot be reached from here"
            return Trouble("warning", "reach", name, summary, evidence, advice, [])
        if not member.client_urls:
            return self._not_started(one)
        summary, evidence = f"{name} does not respond", one.problem
        advice = "Check on its machine whether it runs. Start it, or repair the network to it."
        commands: list[str] = []
        connections = self._facts.reach.connections
        if apart := [other for other in peers if member.id not in connections[other.member.id]]:
            evidence = f"It is not connected to {names_of(apart)}. From here: {one.problem}"
        if apart and apart == peers and self._admits and not self._is_corrupt:
            advice += f" If its data is lost, {_EMPTY_START}{self._removal_by_leader(one)}"
        elif apart and apart == peers:
            if self._is_corrupt:
                steps, commands = f"Keep its files, and remove it first. {_AGAIN}", [self._removal(one)]
            else:
                steps, commands = self._replacement(one)
            advice += f" Only if its data is lost, replace it. {steps}"
            if sum(self._is_connected(other) is False for other in self._silent) > 1:
                advice += " If several members are lost, remove all of them before you add the first."
        return Trouble(_level_of(one), "member", name, summary, evidence, advice, commands)

    def _not_started(self, one: MemberFacts) -> Trouble:
        member, name = one.member, name_of(one)
        advice = "Start it with the settings that 'member add' has printed, and those that all members share."
        commands: list[str] = []
        if member.name:
            advice = "Start it with the same --initial-cluster as the others."
        elif member.is_learner and len(self.voters) % 2 == 0 and self.has_quorum and not self._is_corrupt:
            advice += f" If it was added by mistake, run `{self._removal(one)}` instead. {_WAITS}"
            commands = [self._promotion(f"{member.id:x}", self._endpoints_without(one))]
        elif self.has_quorum:
            advice += " If it was added by mistake or with a wrong URL, remove it. It has no data of its own:"
            commands = [self._removal(one)]
        evidence = f"It is a member with the peer URL {', '.join(member.peer_urls)}, but has never joined."
        return Trouble(_level_of(one), "member", name, f"{name} has not started", evidence, advice, commands)

    # --- different data -----------------------------------------------------------------------------------

    def _damage(self, one: MemberFacts) -> Iterator[Trouble]:
        """Advise a replacement only if the voters that stay have a quorum without damage."""
        if not (problem := _damage_of(one)):
            return
        found = trouble_of(one, problem)
        others = [other for other in self.voters if other is not one]
        intact = [other for other in self.following if other is not one and not _damage_of(other)]
        is_spare = self.has_quorum and not self._is_corrupt and len(intact) > len(others) // 2
        if self.voters == [one] and DELETED in problem.cause:  # a member of release 0.2 or older
            advice = (
                "Do not stop it yet: it is the only voter, and its data exists only in the open file. Copy"
                " the keys out first, for example with `kvorumctl make-mirror`. Then stop it, and run"
                " `kvorumutl repair` on its data directory."
            )
            yield found._replace(advice=advice)
        elif self.voters == [one]:
            advice = (
                "Check the disk. It is the only voter, so stop it, and run `kvorumutl repair` on its data"
                " directory, which writes a new one. A restore would lose all writes after its backup."
            )
            yield found._replace(advice=advice)
        elif is_spare and self._admits and one.repair is not None and one.repair.auto_repair:
            is_stuck = any(other.kind in ("repair", "repair-limit") for other in one.problems)
            advice = f"Check the disk. The member gets its data from the others by itself. {_BY_ITSELF}"
            if is_stuck:
                advice = "Check the disk. Another finding says why --auto-repair has not repaired it."
            yield found._replace(level="action" if is_stuck else "warning", advice=advice)
        elif is_spare and self._admits:
            yield found._replace(
                advice=f"Check the disk. Stop it, and keep a copy of its files. Then {_EMPTY_START}"
            )
        elif is_spare:
            steps, commands = self._replacement(one)
            if one is self.leader:
                commands.insert(
                    0, self._ctl("move-leader", f"{intact[0].member.id:x}", endpoint=one.endpoint)
                )
            advice = (
                "Check the disk. With --auto-repair, it gets its data from the others by itself. Otherwise"
                f" keep a copy of its data directory, and replace it. {steps}"
            )
            yield found._replace(advice=advice, commands=commands)
        else:
            advice = (
                "Keep it running, because too few other voters are known to be intact. Start those that are"
                " down, and save a backup from an intact one. Then replace the damaged members one at a time."
                " To check all members:"
            )
            yield found._replace(advice=advice, commands=[self._ctl("scrub", "--cluster")])

    def _corruption(self) -> Iterator[Trouble]:
        """Judge by the hashes, because the alarm may name a healthy member, or none.

        The alarm keeps wrong data from clients, so it stays until every member is compared or removed.
        """
        if not self._is_corrupt:
            return
        members = self._facts.members
        named = [one for one in members if (one.member.id, "CORRUPT") in alarms_of(self._statuses)]
        evidence = "The alarm CORRUPT is raised, so the cluster refuses requests."
        evidence += f" It names {names_of(named)}." if named else ""
        if unhashed := [one for one in members if not (one.status and one.data_hash)]:
            evidence += f" There is no hash of {names_of(unhashed)}."
        evidence += "".join(map(_contents, members))
        different = None if unhashed else self._different()
        name, summary = "", "The data of a member differs from that of the others"
        if self.has_quorum and (learners := [one for one in unhashed if one.member.is_learner]):
            advice = (
                "A learner cannot be compared, and has no vote. Keep a copy of its data directory, and remove"
                f" it. {_AGAIN} Add it later with an empty data directory."
            )
            commands = [self._removal(one) for one in learners]
        elif different and len(different) == 1 and self.has_quorum:
            (one,) = different
            name = name_of(one)
            summary = f"The data of {name} differs from that of the others"
            evidence += (
                f" The hashes of {names_of(other for other in members if other is not one)} are equal."
            )
            steps, commands = self._replacement(one)
            advice = (
                "The majority is usually right, unless it was restored or started empty. Writes that only"
                f" {name} has will remain only in the backup that the first command saves. If {name} has the"
                f" right data, restore that backup on all hosts. Otherwise replace it. {steps}"
            )
            commands.insert(1, self._ctl("alarm", "disarm", endpoint=self._endpoints_without(one)))
            if one is self.leader:
                heir = next(other for other in self.voters if other is not one)
                commands.insert(0, self._ctl("move-leader", f"{heir.member.id:x}", endpoint=one.endpoint))
            commands.insert(0, backup_command(self._shell, one.endpoint, self._facts.now))
        elif different == []:
            summary, advice = "The alarm CORRUPT is still raised", "Disarm it:"
            evidence += " The hashes and revisions of all members are equal now."
            commands = [self._ctl("alarm", "disarm")]
        else:
            advice = (
                "Keep the alarm until all members respond, and have the same revision and hash at the same "
                "applied index. Save a backup of each first, because the writes that only one has are lost"
                f" with it. Then remove those that differ. {_AGAIN}"
            )
            at = endpoints_of(self.voters)
            saved = (one.endpoint for one in self.voters if one.status)
            commands = [backup_command(self._shell, endpoint, self._facts.now) for endpoint in saved]
            commands += [self._ctl("endpoint", word, endpoint=at) for word in ("status", "hashkv") if at]
        yield Trouble("action", "alarm", name, summary, evidence, advice, commands)

    def _different(self) -> list[MemberFacts] | None:
        """Return the members whose data differs from that of a quorum, or None if that is not known."""
        members = self._facts.members
        # Hashes are comparable only if they start at the same compaction and end at the same log entry.
        compactions = {one.data_hash[0] for one in members if one.data_hash}
        if not self.voters or len(compactions) > 1 or len({s.raft_applied_index for s in self._statuses}) > 1:
            return None
        data = {one.member.id: (one.data_hash, one.status and one.status.revision) for one in members}
        common, count = Counter(data[one.member.id] for one in self.voters).most_common(1)[0]
        return [one for one in members if data[one.member.id] != common] if count >= self._quorum else None

    # --- commands -----------------------------------------------------------------------------------------

    def replacement_after_deletion(self, one: MemberFacts) -> tuple[str, list[str]]:
        """Return advice and commands for a member without files, beside a quorum that has them."""
        if not self._admits:
            steps, commands = self._replacement(one)
            return f"Replace it. {steps}", commands
        is_stuck = any(problem.kind in ("repair", "repair-limit") for problem in one.problems)
        if one.repair is not None and one.repair.auto_repair and not is_stuck:
            return f"It gets the data from them by itself. {_BY_ITSELF}", []
        return f"Stop it, and move away what is left of its files. Then {_EMPTY_START}", []

    def _removal(self, one: MemberFacts) -> str:
        return self._ctl("member", "remove", f"{one.member.id:x}", endpoint=self._endpoints_without(one))

    def _replacement(self, one: MemberFacts) -> tuple[str, list[str]]:
        """Return advice and commands that restore the number of voters. A new learner risks no quorum.

        By default, a cluster admits only one learner. So an existing one must get its vote first.
        """
        member, at, remove = one.member, self._endpoints_without(one), self._removal(one)
        is_plain = member.name == name_of(one) and not member.name.startswith("-")
        name, urls = member.name if is_plain else f"{member.id:x}", ",".join(member.peer_urls)
        add = self._ctl("member", "add", name, "--learner", f"--peer-urls={urls}", endpoint=at)
        if member.is_learner:
            return _AFTER_ADD, [remove, add]
        if heir := next(filter(self._follows, self._learners), None):
            advice = f"The learner {name_of(heir)} gets its vote, and it returns as a learner. {_AFTER_ADD}"
            return advice, [remove, self._promotion(f"{heir.member.id:x}", at), add]
        if self._learners:
            return f"Remove it, and repair or remove the learner {names_of(self._learners)}. {_AGAIN}", [
                remove
            ]
        line = shlex.join(["grep", "-F", "-e", urls.partition(",")[0] + ","])
        new_id = f'"$({self._ctl("member", "list", endpoint=at)} | {line} | cut -d, -f1)"'
        return f"{_AFTER_ADD} {_WAITS}", [remove, add, self._promotion(new_id, at)]

    def _follows(self, learner: MemberFacts) -> bool:
        if learner.status:
            return bool(learner.status.leader_id) and self._is_connected(learner) is not False
        return bool(self._is_connected(learner))

    def _promotion(self, shell_word: str, endpoints: str) -> str:
        return f"{self._ctl('member', 'promote', '--wait', endpoint=endpoints)} {shell_word}"

    def _endpoints_without(self, one: MemberFacts) -> str:
        """Return endpoints that keep working while a member is replaced, the caller's own if possible."""
        others = [other for other in self.following if other is not one]
        return endpoints_of([other for other in others if other.is_given] or others)


def _refuses_clients(name: str, endpoint: str) -> Trouble:
    return Trouble(
        "action",
        "connections",
        name,
        f"{name or endpoint} has reached its connection limit, and refuses new clients",
        f"Its metrics at {endpoint} report that. The other checks need a connection to it.",
        "Find the client that leaks connections: the member's log names the host that has the most. Or raise"
        " the hard limit of open files (LimitNOFILE, ulimit -Hn) and restart the member.",
        [],
    )


def _contents(one: MemberFacts) -> str:
    keys = "" if one.keys is None else f" and {keys_text(one.keys)}"
    return f" {name_of(one)} has revision {one.status.revision:,}{keys}." if one.status else ""


def _damage_of(one: MemberFacts) -> CurrentProblem | None:
    return next((problem for problem in one.problems if problem.kind == DAMAGE), None)


def _level_of(one: MemberFacts) -> Level:
    return "warning" if one.member.is_learner else "action"
