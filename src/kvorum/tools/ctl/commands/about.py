"""``version``, ``options`` and ``completion``: the commands that call no member."""

import os

from kvorum import ETCD_VERSION, __version__
from kvorum.tools.cli.completion import script
from kvorum.tools.cli.tool import program_name
from kvorum.tools.ctl.session import Session
from kvorum.tools.ctl.settings import GLOBAL_FLAGS, NAMES
lazy from kvorum.tools.cli.help import flags_help
lazy from kvorum.tools.ctl.commands.keys import Params, Words


def run_version(session: Session, words: Words, params: Params) -> None:
    minor = ETCD_VERSION.rpartition(".")[0]
    print(f"etcdctl version: {ETCD_VERSION}\nAPI version: {minor}\nkvorumctl version: {__version__}")


def run_options(session: Session, words: Words, params: Params) -> None:
    print(f"The following options can be passed to any command:\n\n{flags_help(GLOBAL_FLAGS)}", end="")


def run_completion(session: Session, words: Words, params: Params) -> None:
    print(script([os.fsdecode(word) for word in words], program_name(NAMES)))
