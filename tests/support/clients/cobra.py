"""Compares the commands and flags of our tools with those of etcd's, whose library cobra prints the help."""

import re
import subprocess

from kvorum.tools.cli.tool import Tool


def commands_and_flags(program: str) -> dict[str, set[str]]:
    """Return the long flags of each command. The key of all commands together is an empty string."""
    found: dict[str, set[str]] = {}
    waiting = [""]
    while waiting:
        path = waiting.pop()
        command = [program, *path.split(), "--help"]
        shown = subprocess.run(command, capture_output=True, text=True, check=True).stdout
        found[path] = set(re.findall(r"^ +(?:-\w, )?(--[a-z-]+)", shown.partition("Flags:")[2], re.MULTILINE))
        commands = shown.partition("[command]")[2].partition("\nFlags:")[0]
        names = re.findall(r"^  ([a-z-]+) +\w", commands, re.MULTILINE)
        # The help of a group may also have examples, which begin with the program's name.
        waiting += [f"{path} {name}".strip() for name in names if name not in ("help", "etcdctl")]
    return found


def flags_of(tool: Tool, path: str) -> set[str]:
    """Return the flags of one of our commands."""
    command = tool.root
    for name in path.split():
        command = command.commands[name]
    return {"--help", *(flag for option in command.options for flag in option.names)}
