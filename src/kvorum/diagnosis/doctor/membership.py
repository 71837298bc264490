"""The doctor's checks of each member, and the commands of the procedures that replace or remove one.

Advice that removes a member needs proof from the cluster itself (``reach.py``). A member that returns by
itself gets no such advice, because an operator's removal would keep it out.
"""

import shlex
from collections import Counter
from collections.abc import Iterator
from typing import Final, final

from kvorum.advice.findings import Finding, Level
from kvorum.base.limits import FEWEST_VOTERS_AFTER_REMOVAL
from kvorum.base.procedures import choose_history, rejoin_member, remove_member, repair_files, replace_member
from kvorum.diagnosis.doctor.as_client import hosts_of, is_local
from kvorum.diagnosis.doctor.facts import Facts, MemberFacts
from kvorum.diagnosis.doctor.findings import (
    backup_command,
    endpoints_of,
    keys_text,
    name_of,
    names_of,
    observed_at,
    reported_by,
)
from kvorum.diagnosis.doctor.observe import START, AtAddress, Sign
from kvorum.diagnosis.doctor.repair_status import WITHOUT_VOTE, Sighting, has_flags
from kvorum.diagnosis.doctor.self_repair import concluded, duration_text
from kvorum.diagnosis.members import LocatedMember, alarms_of, is_among, is_corrupt, leader_of
from kvorum.diagnosis.shell import Shell

DAMAGE: Final = "damage"
"""The kind of problem whose remedy depends on the other members."""
_AGAIN: Final = "Then run doctor again."
_BY_ITSELF: Final = "Do not remove or add it by hand."
_RUNS: Final = "Its process runs, so check its log, its --listen-client-urls, and the network."
_HOST_ANSWERS: Final = (Sign.REFUSED, Sign.OTHER, Sign.UNTRUSTED, Sign.WRONG_SCHEME)
_SHOW_FAILURE: Final = (Sign.SILENT, Sign.ONLY_HTTP, Sign.FULL, Sign.EXPIRED, Sign.REJECTED)
"""What the member itself is to blame for, and not its URL."""
_ADVERTISE: Final = (
    "Clients that ask for the member list, such as Patroni, connect to these URLs. Restart the members one at"
    " a time with --advertise-client-urls that other hosts can reach. Also check --listen-client-urls, the"
    " names in the certificate, and the firewall."
)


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
        self.quorum: Final = len(self.voters) // 2 + 1
        stuck = {probe.endpoint for probe in facts.probed.probes if probe.problem and not probe.members}
        confirmed = [one for one in self.following if one.endpoint not in stuck]
        is_served = len(self.following) >= self.quorum and bool(confirmed)
        self.has_quorum: Final = facts.reach.has_read or is_served
        """Whether a quorum is proven."""
        located = [LocatedMember(member.member, status=member.status) for member in facts.members]
        failing = [one.member.id for one in self.voters if one.endpoint in stuck or self._is_failing(one)]
        self.can_lose: Final = facts.reach.can_lose(located, failing)
        # The peers of a member that has just stopped answering still count its connections as open.
        awake = (at for at, one in zip(located, facts.members, strict=True) if not _is_silent(one))
        self.broken_links: Final = facts.reach.broken_links(list(awake))
        leader_id = leader_of(located)
        self.leader: Final = next((one for one in facts.members if one.member.id == leader_id), None)
        self._learners: Final = [one for one in facts.members if one.member.is_learner]
        self._statuses: Final = [one.status for one in facts.members if one.status]
        self._is_corrupt: Final = is_corrupt(self._statuses)
        """While this is so, no learner is promoted, because it may have wrong data or copy it."""
        self._admits: Final = any(has_flags(one.repair) for one in self.following)
        """Whether the cluster admits members that join by themselves."""

    def state_of(self, one: MemberFacts) -> str:
        """Return up, down, unreachable (only from here), or unknown."""
        if one.status:
            return "up"
        return {True: "unreachable", False: "down", None: "unknown"}[self._is_connected(one)]

    def _is_connected(self, one: MemberFacts) -> bool | None:
        return self._facts.reach.is_connected(one.member.id)

    def is_running(self, one: MemberFacts) -> bool:
        peers = (other.report.peers for other in self._facts.members)
        has_peer = any(peer.id == one.member.id and peer.is_connected for known in peers for peer in known)
        signs = [seen.sign for seen in (one.seen, one.seen_as_peer) if seen]
        is_seen = any(sign.shows_process for sign in signs) or (has_peer and Sign.REFUSED not in signs[1:])
        return bool(one.status or one.is_hidden or is_seen or self._is_connected(one) or self._sighting(one))

    def is_empty(self, one: MemberFacts) -> bool:
        """Return whether a process waits to get a member's data anew."""
        return bool((seen := self._sighting(one)) and seen.status.state in WITHOUT_VOTE)

    def _is_failing(self, one: MemberFacts) -> bool:
        """Return whether a member without a status fails at an address where it should serve."""
        is_given = any(is_among(at, one.member.client_urls) for at in self._facts.silent)
        return not one.status and (is_given or bool(one.seen and one.seen.sign in _SHOW_FAILURE))

    def _sighting(self, one: MemberFacts) -> Sighting | None:
        """Return the process that has a member's ID, or that waits to take its place."""
        names = {other.member.name for other in self._facts.members}  # 'member add' announces no name
        has_unnamed_process = not one.member.name and one.seen_as_peer and one.seen_as_peer.sign.shows_process
        for seen in self._facts.sightings:
            is_new = has_unnamed_process and seen.status.name not in names
            is_heir = (seen.status.name == one.member.name or is_new) and seen.status.state in WITHOUT_VOTE
            is_it = seen.status.member_id == one.member.id and not concluded(seen.status, "duplicate-id")
            if not one.status and (is_it or (is_heir and not self._is_connected(one))):
                return seen
        return None

    def _is_joining(self, one: MemberFacts) -> bool:
        """Return whether a learner will ask for its promotion. After 'member add', it has no name."""
        seen = self._sighting(one)
        status = seen.status if seen else one.repair
        if status is not None:
            return one.member.is_learner and has_flags(status) and not status.stays_learner
        return one.member.is_learner and self._admits and bool(one.member.name) and not one.member.client_urls

    def findings(self) -> Iterator[Finding]:
        yield from self._corruption()
        for one in self._facts.members:
            if is_joining := self._is_joining(one):
                yield from self._joining(one)
            if one.status:
                if self.has_quorum and not one.status.leader_id:
                    yield _without_leader(one, "It responds, but it has no leader.")
                yield from (*self._damage(one), *self._advertised(one, one.seen))
            elif is_joining or self.is_empty(one):
                continue  # it reports itself
            elif not one.is_hidden or self._is_connected(one) is False:
                yield from self._absence(one) if one.member.client_urls else [self._not_started(one)]
        yield from self._missing_vote()

    def _missing_vote(self) -> Iterator[Finding]:
        """Yield a finding if one more voter would let the cluster survive one more failure."""
        count = len(self.voters)
        if count % 2 or not count or not self.has_quorum or self._is_corrupt:
            return
        evidence = f"The cluster has {count} voters, and survives no more failures than with {count - 1}."
        is_expected = any(at.status.auto_join and not at.status.leader_id for at in self._facts.sightings)
        if any(map(self._is_joining, self._learners)) or (is_expected and self._admits):
            return
        if ready := [one for one in self._learners if one.status or self._is_connected(one)]:
            name = name_of(ready[0])
            level: Level = "action" if count == 2 else "warning"
            summary = f"{name} is a learner, so it has no vote"
            advice = "Promote it. The command waits until it has caught up:"
            commands = [self._promotion(f"{ready[0].member.id:x}", self._endpoints_without(ready[0]))]
            yield Finding(level, "voters", name, summary, evidence, advice, commands)
        elif count == 2 and not self._learners:
            advice = "Add a third member ('member add --learner'), start it, and promote it."
            if self._admits:
                advice = "Start a third member with --auto-join, unless one is being repaired at this moment."
            yield Finding("warning", "voters", "", "One failure stops the cluster", evidence, advice)

    # --- one member ---------------------------------------------------------------------------------------

    def _advertised(self, one: MemberFacts, seen: AtAddress | None) -> Iterator[Finding]:
        """Yield a finding for a running member whose advertised URLs fail, unless a tunnel explains that."""
        name, urls, peer_urls = name_of(one), ", ".join(one.member.client_urls), one.member.peer_urls
        level: Level = "action" if len(self._facts.members) > 1 else "warning"
        has_only_local = is_local(*one.member.client_urls)
        peer_url_responds = bool(one.seen_as_peer and one.seen_as_peer.sign.shows_process)
        client_host_responds = bool(seen and seen.sign in _HOST_ANSWERS and not has_only_local)
        is_host_reachable = peer_url_responds or client_host_responds
        # A URL that several members share is a load balancer, unless it names the host of one of them.
        sharing = [at for at in self._facts.members if at.member.client_urls == one.member.client_urls]
        is_copied = any(hosts_of(*one.member.client_urls) & hosts_of(*at.member.peer_urls) for at in sharing)
        is_balanced = not (one.status or has_only_local or is_copied) and any(at.status for at in sharing)
        if urls and has_only_local and not is_local(*peer_urls, one.endpoint):
            summary = f"{name} advertises only {urls}, which other hosts cannot use"
            yield Finding(level, "client-urls", name, summary, f"Its peer URL is {peer_urls[0]}.", _ADVERTISE)
        elif seen and not is_balanced and is_host_reachable:
            if seen.sign not in _HOST_ANSWERS and is_local(*self._facts.given.verified):
                level = "warning"  # the names of containers are often unknown where their ports are published
            summary = f"{name} runs, but its advertised URL fails: {seen.sign.words.format(urls)}"
            found = observed_at("client-urls", name, urls, seen)
            yield found._replace(level=level, summary=summary, advice=_ADVERTISE, remedies=())
        elif seen and not one.status:
            summary = f"{name} cannot be reached from here"
            evidence = f"It runs, because its peers are connected to it. From here: {one.problem}"
            advice = (
                "That is normal through a tunnel, but it is unknown whether this member serves clients. To"
                " check that, add an address of it to --endpoints."
                " If clients cannot reach it either, check its --advertise-client-urls and the firewall."
            )
            yield Finding("warning", "reach", name, summary, evidence, advice)

    def _joining(self, one: MemberFacts) -> Iterator[Finding]:
        """Yield a finding for a learner that joins, unless it reports an obstacle itself."""
        name, seen = name_of(one), self._sighting(one)
        if any(problem.kind == "join" for problem in (seen.status if seen else one.report).problems):
            return
        evidence = "It is a learner, and becomes a voter by itself once it has the data."
        advice = f"{_BY_ITSELF} Run doctor again in a minute."
        if not (one.status or seen or self._is_connected(one)):
            evidence += f" But it does not respond, at the peer URL {', '.join(one.member.peer_urls)}."
            advice = "Check that it runs. Until it is a voter or is removed, no other member can join."
            advice += f" If its host is gone, remove it. {remove_member(name)} Its ID is {one.member.id:x}."
        yield Finding("warning", "join", name, f"{name} is joining the cluster", evidence, advice)

    def _removal_by_leader(self, one: MemberFacts) -> str:
        status = self.leader.repair if self.leader else None
        if status is None or not status.auto_remove_after_seconds:
            return ""
        if not one.member.is_learner and len(self.voters) <= FEWEST_VOTERS_AFTER_REMOVAL:
            return f" The leader does not remove it, because it keeps {FEWEST_VOTERS_AFTER_REMOVAL} voters."
        after = duration_text(status.auto_remove_after_seconds)
        return f" The leader removes it once it has been unreachable for {after}. It can then join again."

    def _absence(self, one: MemberFacts) -> Iterator[Finding]:
        """Say what was observed. Only a member of which there is no trace may be started or replaced."""
        seen, urls = one.seen or AtAddress(detail=one.problem), one.member.client_urls
        found = observed_at("member", name_of(one), urls[0], seen)._replace(level=_level_of(one))
        if seen.has_leader is False and self.has_quorum:
            yield _without_leader(one, found.cause)
        elif one.is_locked:
            yield found._replace(cause=f"From here: {one.problem}.", group="locked-out")
        elif self._is_connected(one) and not self._is_failing(one):
            yield from self._advertised(one, seen)
        elif self.is_running(one):
            advice = seen.sign.advice if seen.sign.shows_process else _RUNS
            yield found._replace(advice=advice, group="displaced" * (seen.sign is Sign.OTHER))
        else:
            advice, commands = self._if_lost(one)
            yield found._replace(advice=f"{START} {advice}".rstrip(), commands=commands)

    def _if_lost(self, one: MemberFacts) -> tuple[str, list[str]]:
        """Return what to do about a member that will not return, if all reporting voters have lost it."""
        connections = self._facts.reach.connections.values()
        if not connections or any(one.member.id in peers for peers in connections):
            return "", []
        if self._is_corrupt:
            return f"If it cannot return, remove it. {remove_member(name_of(one))}", [self._removal(one)]
        steps, commands = self.replacement(one)
        if sum(self._is_connected(other) is False and not other.status for other in self.voters) > 1:
            steps += "" if self._admits else " If several are lost, remove all before you add the first."
        return f"Only if its data is lost, replace it. {steps}{self._removal_by_leader(one)}", commands

    def _not_started(self, one: MemberFacts) -> Finding:
        member, name = one.member, name_of(one)
        evidence = f"It is a member with the peer URL {', '.join(member.peer_urls)}, but has never joined."
        summary, commands = f"{name} has not started", []
        advice = "Start it with the settings that 'member add' has printed, and those that all members share."
        if self.is_running(one):
            summary = f"{name} runs at its peer URL, but has not joined the cluster"
            advice = "Its log has the cause. Check its --initial-cluster flags, certificates and data."
        elif member.name:
            advice = "Start it with the same --initial-cluster as the others."
        elif member.is_learner and len(self.voters) % 2 == 0 and self.has_quorum and not self._is_corrupt:
            advice += " The command below waits until it has caught up, and gives it a vote."
            commands = [self._promotion(f"{member.id:x}", self._endpoints_without(one))]
        elif self.has_quorum:
            advice += f" If it was added by mistake or with a wrong URL, remove it. {remove_member(name)}"
            commands = [self._removal(one)]
        return Finding(_level_of(one), "member", name, summary, evidence, advice, commands)

    # --- different data -----------------------------------------------------------------------------------

    def _damage(self, one: MemberFacts) -> Iterator[Finding]:
        """Advise a replacement only if the voters that stay have a quorum without damage."""
        if not (problem := one.problem_of(DAMAGE)):
            return
        found = reported_by(name_of(one), problem)
        others = [other for other in self.voters if other is not one]
        intact = [other for other in self.following if other is not one and not other.problem_of(DAMAGE)]
        if self.voters == [one]:
            yield found._replace(advice=f"Check the disk. It is the only voter. {repair_files(found.member)}")
        elif self.has_quorum and not self._is_corrupt and len(intact) > len(others) // 2:
            steps, commands = self.replacement(one)
            level: Level = "warning" if self._repairs_itself(one) else "action"
            yield found._replace(level=level, advice=f"Check the disk. {steps}", commands=commands)
        else:
            advice = (
                "Keep it running, because too few other voters are known to be intact. Bring those back, save"
                " a backup from one of them, and run doctor again. To check all members:"
            )
            yield found._replace(advice=advice, commands=[self._ctl("scrub", "--cluster")])

    def _corruption(self) -> Iterator[Finding]:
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
            advice = f"A learner cannot be compared. {remove_member(names_of(learners))} {_AGAIN}"
            commands = [self._removal(one) for one in learners]
        elif different and len(different) == 1 and self.has_quorum:
            (one,) = different
            name = name_of(one)
            summary = f"The data of {name} differs from that of the others"
            evidence += " The hashes of all others are equal."
            steps, commands = self._manual_replacement(one)
            advice = (
                "The majority is usually right, unless it was restored or started empty. The first command"
                f" saves the writes that only {name} has. If it has the right data, use that file for the"
                f" procedure restore-backup instead. Otherwise replace it. {steps}"
            )
            disarm = self._ctl("alarm", "disarm", endpoint=self._endpoints_without(one))
            commands.insert(commands.index(self._removal(one)) + 1, disarm)
            commands.insert(0, backup_command(self._shell, one.endpoint, self._facts.now))
        elif different == []:
            summary, advice = "The alarm CORRUPT is still raised", "Disarm it:"
            evidence += " The hashes and revisions of all members are equal now."
            commands = [self._ctl("alarm", "disarm")]
        else:
            advice = (
                "Keep the alarm until all members respond, and have the same revision and hash at the same "
                f"applied index. If they differ, choose the data to keep. {choose_history()} {_AGAIN}"
            )
            at = endpoints_of(self.voters)
            saved = (one.endpoint for one in self.voters if one.status)
            commands = [backup_command(self._shell, endpoint, self._facts.now) for endpoint in saved]
            commands += [self._ctl("endpoint", word, endpoint=at) for word in ("status", "hashkv") if at]
        yield Finding("action", "alarm", name, summary, evidence, advice, commands)

    def _different(self) -> list[MemberFacts] | None:
        """Return the members whose data differs from that of a quorum, or None if that is not known."""
        members = self._facts.members
        # Hashes are comparable only if they start at the same compaction and end at the same log entry.
        compactions = {one.data_hash[0] for one in members if one.data_hash}
        if not self.voters or len(compactions) > 1 or len({s.raft_applied_index for s in self._statuses}) > 1:
            return None
        data = {one.member.id: (one.data_hash, one.status and one.status.revision) for one in members}
        common, count = Counter(data[one.member.id] for one in self.voters).most_common(1)[0]
        return [one for one in members if data[one.member.id] != common] if count >= self.quorum else None

    # --- commands -----------------------------------------------------------------------------------------

    def replacement(self, one: MemberFacts) -> tuple[str, list[str]]:
        """Return the procedure and the commands that give a member the data of an intact quorum."""
        if self._repairs_itself(one):
            return f"It gets the data from the others by itself. {_BY_ITSELF}", []
        return (rejoin_member(name_of(one)), []) if self._admits else self._manual_replacement(one)

    def _repairs_itself(self, one: MemberFacts) -> bool:
        is_stuck = one.problem_of("repair", "repair-limit") or concluded(one.repair, "repair")
        return self._admits and one.repair is not None and one.repair.auto_repair and not is_stuck

    def _removal(self, one: MemberFacts) -> str:
        return self._ctl("member", "remove", f"{one.member.id:x}", endpoint=self._endpoints_without(one))

    def _manual_replacement(self, one: MemberFacts) -> tuple[str, list[str]]:
        """Return advice and commands that restore the number of voters. A new learner risks no quorum.

        By default, a cluster admits only one learner. So an existing one gets its vote first, if it runs.
        """
        member, at, steps = one.member, self._endpoints_without(one), replace_member(name_of(one))
        remove, others = [self._removal(one)], [other for other in self.following if other is not one]
        if one is self.leader and others:
            remove.insert(0, self._ctl("move-leader", f"{others[0].member.id:x}", endpoint=one.endpoint))
        is_plain = member.name == name_of(one) and not member.name.startswith("-")
        name, urls = member.name if is_plain else f"{member.id:x}", ",".join(member.peer_urls)
        add = self._ctl("member", "add", name, "--learner", f"--peer-urls={urls}", endpoint=at)
        if member.is_learner:
            return steps, [*remove, add]
        if heir := next(filter(self._follows, self._learners), None):
            steps += f" The commands promote {name_of(heir)} instead, and it returns as a learner."
            return steps, [*remove, self._promotion(f"{heir.member.id:x}", at), add]
        if self._learners:
            voter = self._ctl("member", "add", name, f"--peer-urls={urls}", endpoint=at)
            steps += f" {names_of(self._learners)} is a learner already, so the commands add a voter."
            return steps, [*remove, voter]
        line = shlex.join(["grep", "-F", "-e", urls.partition(",")[0] + ","])
        new_id = f'"$({self._ctl("member", "list", endpoint=at)} | {line} | cut -d, -f1)"'
        return steps, [*remove, add, self._promotion(new_id, at)]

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


def _without_leader(one: MemberFacts, evidence: str) -> Finding:
    name, urls = name_of(one), ", ".join(one.member.peer_urls)
    advice = f"Check that its peers reach it at {urls}, and that it reaches them."
    return Finding(_level_of(one), "member", name, f"{name} is cut off", evidence, advice, group="cut-off")


def _contents(one: MemberFacts) -> str:
    keys = "" if one.keys is None else f" and {keys_text(one.keys)}"
    return f" {name_of(one)} has revision {one.status.revision:,}{keys}." if one.status else ""


def _is_silent(one: MemberFacts) -> bool:
    return not one.status and one.seen is not None and one.seen.sign is Sign.SILENT


def _level_of(one: MemberFacts) -> Level:
    return "warning" if one.member.is_learner else "action"
