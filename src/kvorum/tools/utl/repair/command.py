"""The flags of ``repair``, its preview, its question and its output."""

import json
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from kvorum.config.flags import BOOL, LIST, STRING, UINT, Flag
from kvorum.storage.mvcc.revision import MAX_MAIN
from kvorum.telemetry.logging import hex_id
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.cli.terminal import harmless_text
from kvorum.tools.utl.datadir import DataDir
from kvorum.tools.utl.repair.directory import LOSSES_FILE, Options, Repair, RepairOutcome
from kvorum.tools.utl.repair.losses import summary

_SHOWN_FINDINGS: Final = 5


def repair_options() -> list[Flag]:
    return [
        Flag("wal-dir", STRING, "", "the member's --wal-dir, if it had one"),
        Flag("out", STRING, "", "the directory to create (required)"),
        Flag("out-wal-dir", STRING, "", "the directory for the new WAL (required with --wal-dir)"),
        Flag("archive-url", STRING, "", "the member's archive, which may have what the directory lacks"),
        Flag("archive-identity", LIST, "", "files with age secret keys, for an encrypted archive"),
        Flag("yes", BOOL, "false", "write the directory even if data is lost, without asking"),
        Flag(
            "bump-revision",
            UINT,
            "",
            "if data is lost, skip so many revisions  [all that may have been used]",
        ),
        Flag("force-new-cluster", BOOL, "false", "the other members are permanently lost: remove them"),
    ]


def run_repair(data: DataDir, params: Mapping[str, Any], *, as_json: bool) -> None:
    """Repair a directory, and print the result. Raises CtlError if losses are not confirmed."""
    if params["wal_dir"] and not params["out_wal_dir"]:
        raise CtlError(EXIT_BAD_ARGUMENTS, "a member with --wal-dir needs --out-wal-dir for its new log")
    bump = None if params["bump_revision"] == "" else params["bump_revision"]
    if bump is not None and not 0 < bump <= MAX_MAIN // 4:
        raise CtlError(EXIT_BAD_ARGUMENTS, f"--bump-revision must be from 1 to {MAX_MAIN // 4}")
    names = ("out_wal_dir", "archive_url", "archive_identity", "force_new_cluster")
    options = Options(Path(params["out"]), **{name: params[name] for name in names}, bump_revision=bump)
    asks = not params["yes"] and sys.stdin.isatty()

    def confirm(report: RepairOutcome) -> None:
        preview = _preview(report, options)
        if not as_json:
            print(preview, flush=True)
        if asks and (as_json or not sys.stdout.isatty()):  # a person must see what the question means
            print(preview, file=sys.stderr)
        if asks:
            print(f"Write {options.out} without this data? [y/N] ", end="", file=sys.stderr, flush=True)
        if params["yes"] or (asks and sys.stdin.readline().strip().lower() in ("y", "yes")):
            return
        if as_json:
            _print_json(report, "preview")
        reason = "not confirmed" if asks else "this was only a preview; add --yes to accept the losses"
        raise CtlError(EXIT_ERROR, f"nothing was written: {reason}")

    report = Repair(data, options).run(confirm)
    if as_json:
        _print_json(report, "incomplete" if report.losses else "complete" if report.damage else "undamaged")
    elif not report.damage:
        print(f"{data.root} is not damaged, so nothing was written")
    else:
        _print_result(report, data, options)


def _findings(report: RepairOutcome) -> list[str]:
    return [f"damaged: {harmless_text(each, sys.stdout)}" for each in report.damage[:_SHOWN_FINDINGS]]


def _preview(report: RepairOutcome, options: Options) -> str:
    lines = [*_findings(report), f"{report.keys} of the keys can be saved. This is lost or in doubt:"]
    lines += [f"  {line}" for line in summary(report.losses)]
    if report.noted_archive and not options.archive_url:
        url = harmless_text(report.noted_archive.rpartition("/")[0], sys.stdout)
        lines.append(f"The member has an archive, which may have this data: try --archive-url {url}")
    return "\n".join(lines)


def _print_result(report: RepairOutcome, data: DataDir, options: Options) -> None:
    content = f"{report.keys} {'key' if report.keys == 1 else 'keys'}, revision {report.revision}"
    if report.losses:
        print(f"wrote {options.out} with losses: {content}; earlier revisions are compacted")
        print(f"the list of losses is in {options.out / 'member' / LOSSES_FILE}")
    else:
        print(*_findings(report), sep="\n")
        print(f"wrote {options.out}, complete: {content}, from {report.origin}")
    if report.removed_members:
        print(
            f"removed the members {', '.join(map(hex_id, report.removed_members))}, which must never start"
            " again; writes that only they had are lost"
        )
    log = f", and {options.out_wal_dir} in place of {data.wal}" if options.out_wal_dir else ""
    print(f"start the member with its usual flags, with {options.out} in place of {data.root}{log}")


def _print_json(report: RepairOutcome, result: str) -> None:
    fields = {name: value for name, value in vars(report).items() if name not in ("losses", "noted_archive")}
    print(json.dumps({"result": result, **(fields if report.damage else {})})[:-1] + ', "losses": [', end="")
    for number, loss in enumerate(report.losses):  # one at a time, because each key may be listed
        print(", " * (number > 0) + json.dumps(loss.as_json), end="")
    print("]}")
