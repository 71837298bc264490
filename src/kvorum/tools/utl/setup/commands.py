"""The commands of ``kvorumutl host``, and the arguments that other commands take from the host's service."""

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, CtlError
from kvorum.tools.cli.tool import Command
lazy from kvorum.config.service import read_service
lazy from kvorum.tools.utl.setup import install, recovery


def use_service(command: Command, words: list[str], params: dict[str, Any]) -> None:
    """Fill in the directory or the URL that a command lacks. Flags that were given stay."""
    if command.name == "archive restore" and not (params["data_dir"] or params["snapshot_file"]):
        return  # the user may expect it to restore the member
    if words or not command.words.startswith(("[DIRECTORY", "[URL]")) or not (service := read_service()):
        return
    config = service.config()
    if command.words == "[URL]":
        service.share_variables()
        words += filter(None, [config.archive_url])
    else:
        words.append(config.data_dir)
        params["wal_dir"] = params["wal_dir"] or config.wal_dir
    if words:
        print(f"using {words[0]}, as kvorum.service does", file=sys.stderr)


def _install(words: Sequence[str], _params: Mapping[str, Any]) -> None:
    if not any(words):
        raise CtlError(EXIT_BAD_ARGUMENTS, "give the folder that kvorumutl cluster has written for this host")
    install.install(Path(words[0]))


HOST_COMMANDS: Final = (
    Command("host install", "FOLDER", "Check and install this host's folder, and start the member.",
            _install),
    Command("host force-new-cluster", "", "Start the stopped member alone, after the loss of the quorum.",
            lambda _words, _params: recovery.force_new_cluster()),
    Command("host rejoin", "", "Set the member's files aside, and join the running cluster under a new ID.",
            lambda _words, _params: recovery.rejoin()),
)  # fmt: skip
