"""Write the reference pages of kvorumctl and kvorumutl from their tables of commands."""

import re
from itertools import groupby
from pathlib import Path

from kvorum.tools.cli.help import _rows
from kvorum.tools.ctl.main import TOOL as CTL
from kvorum.tools.utl.main import TOOL as UTL

REFERENCE = Path(__file__).resolve().parents[2] / "docs" / "reference"
VARIABLES = (
    "Each of these flags has an environment variable: for example, `ETCDCTL_DIAL_TIMEOUT` sets "
    "`--dial-timeout`. Setting both a flag and its variable is an error.\n\n"
    "`--client-dir` names a folder whose file `client.env` has such variables, with paths relative to the "
    "folder. `kvorumutl cluster create` and `kvorumctl app add` write these folders. There is no default "
    "folder. Flags and variables override the file by groups, so that two identities are never mixed: "
    "the user, password and token; the certificate and key; and the endpoints and SRV domain.\n\n"
)
SHARED = ("backup", "snapshot restore")
"""The commands of kvorumutl whose flags other commands have as well."""


def _flags(described):
    """Return a table of flags. It has a column for defaults only if some flag has one."""
    rows = []
    for usage, text in described:
        meaning, _, default = text.partition("  [")
        default = default.removesuffix("]").replace("True", "true")
        default = re.sub("default: (.*)", r"`\1`", default)
        rows.append([f"`{usage}`", default, re.sub(r"([|<*])", r"\\\1", meaning)])
    if not rows:
        return ""
    has_defaults = any(default for _, default, _ in rows)
    table = [row if has_defaults else row[::2] for row in [["flag", "default", "meaning"], *rows]]
    head, *body = (f"| {' | '.join(row)} |\n" for row in table)
    return f"{head}{'|---' * len(table[0])}|\n{''.join(body)}\n"


def _flags_of(command, tool):
    """Return the table of a command's flags, with a link in place of those that another command shows."""
    rows = _rows(command.options())
    for other in UTL.commands:
        if other.name in SHARED and (tool, command.name) != (UTL, other.name):
            shared = _rows(other.options())
            if set(shared) <= set(rows):
                own = _flags(row for row in rows if row not in shared)
                link = f"[`kvorumutl {other.name}`](kvorumutl.md#{other.name.replace(' ', '-')})"
                return f"{own}It {'also ' if own else ''}has the flags of {link}.\n\n"
    return _flags(rows)


def _page(tool, note=""):
    name, original = tool.names
    commands = sorted(tool.commands, key=lambda command: command.name)
    text = (
        f"# {name}\n\n<!-- Made by scripts/pages/tools_doc.py. Do not edit. -->\n\n{tool.help}\n"
        f"This page lists its commands and flags. It has the commands of `{original}`, with "
        "[a few differences](differences.md#the-tools).\n\n"
        "| command | purpose |\n|---|---|\n"
    )
    sections = ""
    for word, group in groupby(commands, lambda command: command.name.split()[0]):
        purpose = tool.root.commands[word].help
        text += f"| [{word}](#{word}) | {purpose} |\n"
        sections += f"## {word}\n\n"
        for command in group:
            if word in tool.groups:
                sections += f"### {command.name}\n\n"
            sections += f"{command.help}\n\n"
            if command.words:
                sections += f"`{name} {command.name} {command.words}`\n\n"
            if details := tool.details.get(command.name):
                sections += f"{details}\n\n"
            if examples := tool.examples.get(command.name):
                sections += "\n".join(["```text", *examples, "```\n\n"])
            sections += _flags_of(command, tool)
    text += f"\n## Flags of all commands\n\n{note}{_flags(_rows(tool.options()))}{sections}"
    return text.rstrip() + "\n"


def pages():
    """Return the text of each page, by its path."""
    return {REFERENCE / "kvorumctl.md": _page(CTL, VARIABLES), REFERENCE / "kvorumutl.md": _page(UTL)}


if __name__ == "__main__":
    for path, text in pages().items():
        path.write_text(text)
