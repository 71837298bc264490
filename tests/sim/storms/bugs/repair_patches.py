"""The patches of the deliberate bugs in self-repair (see ``bug_patches.py``)."""

from dataclasses import replace
from typing import Any

from kvorum.member.integrity.monitor import Monitor
from kvorum.member.integrity.records import FileCondition, LastStart, MemberRecords
from kvorum.member.integrity.start_check import StartCheck
from kvorum.member.integrity.states import ReadFiles
from kvorum.member.integrity.status import FileState, PeerStatus
from kvorum.sim.bugs.bug_patches import Function


def skip_coroutine(_original: Function) -> Function:
    """Return at once from a coroutine."""

    async def skipped(*_arguments: object) -> None:
        return None

    return skipped


def false_property(_original: Function) -> Any:
    """Make a property False."""
    return property(lambda _self: False)


def trust_copies(original: Function) -> Function:
    """Take a copy for the files of the last start."""

    def identity(records: MemberRecords) -> LastStart:
        start: LastStart = original(records)
        return start._replace(condition=FileCondition()) if start.condition.files is FileState.COPY else start

    return identity


def forget_floor(original: Function) -> Function:
    """Begin in a later term, but vote as usual."""
    return lambda raft, term, _floor: original(raft, term, (0, 0))


def ignore_silence(original: Function) -> Function:
    """Take members that do not answer for blank ones."""
    return lambda state, seen, evidence: original(state, replace(seen, silent={}, listed_urls=()), evidence)


def ignore_archive(original: Function) -> Function:
    """Do not look at the archive."""
    return lambda state, seen, evidence: original(state, replace(seen, archive_obstacle=""), evidence)


def force_when_alone(original: Function) -> Function:
    """Continue as a cluster of one member if no other one answers."""

    async def read_files(check: StartCheck, action: ReadFiles) -> None:
        repair = check._checks
        addresses, _ = repair.records.peers()
        is_alone = addresses and not (await repair.exchange.ask_all(addresses)).statuses
        await original(check, ReadFiles(is_forced=True) if is_alone else action)

    return read_files


def forget_forced_start(original: Function) -> Function:
    """Do not remember that the last start was forced."""
    return lambda records: original(records)._replace(was_forced=False)


def propose_second_form(original: Function) -> Function:
    """Propose each membership change as a ConfChangeV2."""
    return lambda raft, change: original(raft, change.as_v2())


def forget_former_id(original: Function) -> Function:
    """Treat a member that had an ID like a blank one."""
    return lambda request, view: original(replace(request, former_id=0), view)


def return_after_any_removal(_original: Function) -> Any:
    """Join anew without asking who has removed the member."""
    return property(lambda evidence: any(one.has_removed_asker for one in evidence.peers))


def promise_unsynced_entries(original: Function) -> Function:
    """Tell the peers of entries that are not synced yet."""

    def describe(monitor: Monitor, at_start: PeerStatus) -> PeerStatus:
        result: PeerStatus = original(monitor, at_start)
        return replace(result, promise=result.promise._replace(committed=result.last_index))

    return describe
