"""``archive prune``: a preview of what can be deleted, and the deletion."""

import json
import sys
import time
from collections.abc import Mapping, Sequence
from typing import Any, Final

from kvorum.base.duration import parse_duration
from kvorum.config.flags import BOOL, DURATION, LIST, Flag
from kvorum.features.archive import pruning
from kvorum.features.archive.catalogue import ArchivedTimeline, read_timelines, split_url
from kvorum.features.archive.errors import ArchiveError
from kvorum.features.archive.pruning import Pruning
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, CtlError
from kvorum.tools.cli.terminal import ProgressLine, coloured
from kvorum.tools.utl.archive import timeline_json
from kvorum.tools.utl.backup import warn

_USUAL_RETENTION: Final = "168h"


def prune_options() -> list[Flag]:
    return [
        Flag(
            "retention",
            DURATION,
            "",
            f"how much of each timeline to keep; required with --yes  [{_USUAL_RETENTION}]",
        ),
        Flag("snapshot-interval", DURATION, "6h", "the members' --archive-snapshot-interval"),
        Flag("delete-history", LIST, "", "delete these timelines completely, and nothing else"),
        Flag(
            "force",
            BOOL,
            "false",
            "delete a timeline even if it may be in use, or may be the only copy of its data",
        ),
        Flag("yes", BOOL, "false", "delete the files, instead of showing a preview", short="y"),
    ]


def run_prune(url: str, params: Mapping[str, Any], *, as_json: bool) -> int:
    """Show what can be deleted, and delete it with ``--yes``. Returns the exit status."""
    retention_ms, now_ms = _retention_ms(params), time.time_ns() // 1_000_000
    interval = float(params["snapshot_interval"].seconds)
    if interval <= 0:
        raise CtlError(EXIT_BAD_ARGUMENTS, "--snapshot-interval must be above 0")
    archive, only = split_url(url)
    timelines = read_timelines(archive, warn=warn, with_leftovers=True)
    chosen = [each for each in timelines if only in ("", each.files.name)]
    if not chosen:
        raise ArchiveError(f"there is no archive at {archive}/{only}")
    if params["delete_history"]:
        named = _named(chosen, params["delete_history"])
        others = [each for each in timelines if each not in named]
        plans = [
            Pruning(each, each.listed, pruning.objections(each, others, now_ms, retention_ms))
            for each in named
        ]
    else:
        plans = [pruning.expired(each, now_ms, retention_ms, interval, ProgressLine) for each in chosen]
    has_problems = any(plan.problems for plan in plans)
    is_refused = bool(params["delete_history"]) and has_problems and not params["force"]
    deletes = params["yes"] and not is_refused
    if not as_json:
        _print(plans)
    if deletes:
        _delete(plans)
    if as_json:
        histories = [
            timeline_json(plan.rest, plan.problems) | {"files_to_delete": len(plan.unneeded)}
            for plan in plans
        ]
        print(json.dumps({"deleted": deletes, "histories": histories}))
    if is_refused:
        raise ArchiveError("nothing was deleted; add --force if you are sure that you do not need this data")
    if not as_json:
        _print_result(plans, params)
    for plan in plans:
        if plan.lacks_snapshots:
            warn(
                f"{plan.timeline.files.name} keeps files from before the retention period, because too few"
                " snapshots follow them to rule out a wrong clock; if the members' clocks were right, add"
                f" --snapshot-interval {params['retention'] or _USUAL_RETENTION} to go by age alone"
            )
    return int(has_problems and not params["delete_history"])


def _retention_ms(params: Mapping[str, Any]) -> int:
    """Return ``--retention``. Only a preview has a default, because the members may keep more."""
    retention = params["retention"]
    if retention == "":
        if params["yes"] and not params["delete_history"]:
            raise CtlError(
                EXIT_BAD_ARGUMENTS, "--yes needs --retention, such as the members' --archive-retention"
            )
        retention = parse_duration(_USUAL_RETENTION)
    if retention <= 0:
        raise CtlError(EXIT_BAD_ARGUMENTS, "--retention must be above 0")
    return max(1, round(1000 * float(retention.seconds)))


def _named(timelines: Sequence[ArchivedTimeline], wanted: Sequence[str]) -> list[ArchivedTimeline]:
    known = {key: each for each in timelines for key in (each.files.name, each.files.url)}
    for name in wanted:
        if name.rstrip("/") not in known:
            listed = ", ".join(each.files.name for each in timelines)
            raise ArchiveError(f"there is no timeline {name!r} at this URL, only {listed}")
    return list(dict.fromkeys(known[name.rstrip("/")] for name in wanted))


def _print(plans: Sequence[Pruning]) -> None:
    for plan in plans:
        timeline, rest = plan.timeline, plan.rest
        print(timeline.files.url)
        if not rest.listed:
            lost = f", with all moments up to {timeline.end}" if timeline.end else ""
            print(f"  delete all {len(plan.unneeded)} files{lost}")
        elif plan.unneeded:
            print(
                f"  delete {len(plan.unneeded)} files, with all moments before {rest.snapshots[0].position}"
            )
        for span in rest.spans:
            print(f"  keep {span.start}  to  {span.end}")
        if rest.listed and not rest.spans:
            print(f"  keep {len(rest.listed)} files, which cannot be restored without a full snapshot")
        for problem in plan.problems:
            print(f"  {coloured(problem, 'red', sys.stdout)}")
    sys.stdout.flush()


def _delete(plans: Sequence[Pruning]) -> None:
    advice = "run the command again to delete the rest"
    for plan in plans:
        try:
            pruning.delete(plan, ProgressLine)
        except ArchiveError as error:
            raise ArchiveError(f"{error}; {plan.timeline.files.name} is not fully pruned: {advice}") from None
        except KeyboardInterrupt:
            warn(f"interrupted; {plan.timeline.files.name} is not fully pruned: {advice}")
            raise


def _print_result(plans: Sequence[Pruning], params: Mapping[str, Any]) -> None:
    count, is_whole = sum(len(plan.unneeded) for plan in plans), bool(params["delete_history"])
    if not count:
        print("No files have expired.")
    elif params["yes"]:
        print(f"Deleted {count} files.")
        if plans[0].timeline.files.url.startswith("s3:"):
            print("A bucket with versioning frees their space only when their noncurrent versions expire.")
    else:
        retention = "" if is_whole or params["retention"] else f"--retention {_USUAL_RETENTION} "
        print(f"This is a preview. Add {retention}--yes to delete {count} files.")
        if is_whole:
            print(
                "The archive cannot prove that a cluster has been shut down, or that another one has its "
                "data."
            )
    if len(plans) > 1 and not is_whole:
        print("A timeline never expires as a whole. To delete an old one, add --delete-history NAME.")
