"""The clients in docs/using/clients.md are those in examples/, and print what the page says.

The Node example is left out if the machine has no ``node``, ``npm`` or package index for npm.
"""

import os
import re
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.conftest import StartMember
from tests.support import peers, process
from tests.support.process import Member
from tests.support.surroundings import PROXIES
from tests.system.docs import shell
from tests.system.docs.pages import ROOT, Command, blocks, matches, page, page_commands

EXAMPLES = sorted(ROOT.glob("examples/*_client.*"))
INSTALL_SECONDS = 240.0


def commands_below(heading: str) -> tuple[Command, Command]:
    install, run = page_commands(page("docs/using/clients.md"), frozenset({heading}))
    return install, run


def test_the_page_shows_each_example_whole() -> None:
    shown = dict(
        re.findall(
            r"^<!-- (examples/\S+) -->\n```\w+\n(.*?)^```$", page("docs/using/clients.md"), re.M | re.S
        )
    )
    assert shown == {str(path.relative_to(ROOT)): path.read_text() for path in EXAMPLES}
    languages = {
        block.heading: block.language
        for block in blocks(page("docs/using/clients.md"))
        if block.text in shown.values()
    }
    assert languages == {"From Python": "python", "From Node": "js"}


def run_example(command: Command, member: Member, directory: Path, extra: Mapping[str, str]) -> None:
    """Run the page's command on a copy of the example with another port."""
    program, name = command.text.split()
    text = (ROOT / name).read_text()
    assert text.count("2379") == 1
    example = directory / Path(name).name
    example.write_text(text.replace("2379", str(member.client_port)))
    environment = shell.variables(member.client_port, member.peer_port, directory) | dict(extra)
    (directory / "run").mkdir()
    (printed,) = shell.outputs([f"{program} {example}"], directory / "run", environment)
    assert matches(command.output, printed), printed


def installed(words: list[str], directory: Path) -> str | None:
    """Run an installer with the user's own settings. Return what it printed if it failed."""
    try:
        done = subprocess.run(
            words,
            cwd=directory,
            env=os.environ | PROXIES,
            capture_output=True,
            text=True,
            timeout=INSTALL_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return f"{words[0]} did not end in {INSTALL_SECONDS:g} s"
    return None if done.returncode == 0 else done.stdout + done.stderr


@pytest.mark.long
def test_the_python_example(kvorum: Member, tmp_path: Path) -> None:
    """The client is installed in its own folder. It uses grpcio and protobuf from this environment."""
    install, run = commands_below("From Python")
    pip, verb, *wanted = install.text.split()
    assert (pip, verb) == ("pip", "install")
    site = tmp_path / "site"
    words = [
        sys.executable,
        "-m",
        pip,
        verb,
        "-q",
        "--disable-pip-version-check",
        "--no-deps",
        "--target",
        str(site),
    ]
    complaint = installed([*words, *wanted], tmp_path)
    assert complaint is None, complaint
    run_example(run, kvorum, tmp_path, {"PYTHONPATH": str(site)})


@pytest.mark.slow
def test_the_node_example(start_member: StartMember, tmp_path: Path) -> None:
    install, run = commands_below("From Node")
    for program in ("node", "npm"):
        peers.program(program)
    (tmp_path / "package.json").write_text("{}")
    options = ["--no-audit", "--no-fund", "--ignore-scripts", "--loglevel=error"]
    complaint = installed([*install.text.split(), *options], tmp_path)
    if complaint is not None:
        sys.stderr.write(complaint)
        peers.leave_out("no client from npm")
    run_example(run, start_member(process.kvorum()), tmp_path, {"PATH": os.environ["PATH"]})
