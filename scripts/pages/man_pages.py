"""Write the man pages of the three commands from their help. Usage: man_pages.py DIRECTORY"""

import os
import re
import subprocess
import sys
import time
from pathlib import Path

from kvorum import __version__, main
from kvorum.runtime.system.interpreter import module_command
from kvorum.tools.cli.help import _rows
from kvorum.tools.ctl.main import TOOL as CTL
from kvorum.tools.utl.main import TOOL as UTL

NAMES = ("kvorum", "kvorumctl", "kvorumutl")
SUBCOMMANDS = ("demo", "console", "gateway start", "grpc-proxy start")
VARIABLES = {
    "kvorum": "The flags of a member have environment variables: for example, ETCD_DATA_DIR sets --data-dir.",
    "kvorumctl": "The options of all commands have environment variables: for example, ETCDCTL_DIAL_TIMEOUT"
    " sets --dial-timeout.",
}
ESCAPES = str.maketrans({"\\": r"\e", "-": r"\-", "'": r"\(aq", "`": r"\(ga", "~": r"\(ti", "^": r"\(ha"})
"""troff would replace these characters with typographic ones, which cannot be pasted into a shell."""


def _text(text):
    """Return lines that troff does not take for its own requests."""
    return "".join(rf"\&{line.translate(ESCAPES)}" + "\n" for line in text.splitlines())


def _term(text):
    return f".TP\n\\fB{text.translate(ESCAPES)}\\fR\n"


def _flags(options):
    return "".join(_term(usage) + _text(meaning) for usage, meaning in _rows(options))


def _verbatim(text):
    return f".PP\n.EX\n{_text(text)}.EE\n" if text else ""


def _tool(tool):
    name = tool.names[0]
    page = f".SH SYNOPSIS\n.B {name}\n[OPTIONS] COMMAND [ARGS]...\n.SH DESCRIPTION\n{_text(tool.help)}"
    page += _text(f"It has the commands of {tool.names[1]}. Each of them prints its own help with --help.")
    page += f".SH OPTIONS\n{_flags(tool.root.options)}.SH COMMANDS\n"
    for command in sorted(tool.commands, key=lambda command: command.name):
        page += f".SS {_text(f'{name} {command.name} {command.words}'.rstrip())}{_text(command.help)}"
        page += _verbatim(tool.details.get(command.name)) + _flags(command.options())
        if examples := "\n".join(tool.examples.get(command.name, ())):
            page += f".PP\nExamples:\n.RS\n{_verbatim(examples)}.RE\n"
    return page


def _server_help(text):
    """Convert a help of ``kvorum``, where the indentation tells headings, terms and explanations apart."""
    page = ""
    for indent, line in re.findall(r"^( *)(\S.*)", text.removeprefix("Usage:"), re.MULTILINE):
        if not indent:
            page += f".SS {_text(line[:-1])}" if line.endswith(":") else f".PP\n{_text(line)}"
        else:
            page += _term(line) if len(indent) == 2 else _text(line)
    return page


def _server():
    page = ".SH SYNOPSIS\n.B kvorum\n[COMMAND] [flags]\n"
    page += f".SH DESCRIPTION\n{_server_help(main.USAGE)}"
    page += f".SH OPTIONS\nEach flag is shown with its default.\n{_server_help(main.help_text())}"
    for name in SUBCOMMANDS:
        text = subprocess.check_output([*module_command("kvorum.main"), "help", *name.split()], text=True)
        page += f".SH {_text(f'kvorum {name}'.upper())}{_server_help(text)}"
    return page


def _page(name, purpose, body):
    date = time.strftime("%F", time.gmtime(float(os.environ.get("SOURCE_DATE_EPOCH") or time.time())))
    # Without hyphenation and justification, so that a search finds each flag. groff 1.23 reads HY and AD.
    page = f'.TH {name.upper()} 1 {date} "Kvorum {__version__}"\n.nr HY 0\n.ds AD l\n.nh\n.ad l\n'
    page += f".SH NAME\n{name} \\- {purpose[0].lower()}{purpose[1:].rstrip('.')}\n{body}"
    if name in VARIABLES:
        page += f".SH ENVIRONMENT\n{_text(VARIABLES[name])}"
    return page + ".SH SEE ALSO\n" + ",\n".join(f".BR {one} (1)" for one in NAMES if one != name) + "\n"


if __name__ == "__main__":
    purposes = ("A distributed key-value store for the clients and tools of etcd.", CTL.help, UTL.help)
    for name, purpose, body in zip(NAMES, purposes, (_server(), _tool(CTL), _tool(UTL)), strict=True):
        Path(sys.argv[1], f"{name}.1").write_text(_page(name, purpose, body), encoding="utf-8")
