"""The commands and programs in docs/tutorial.md print what the page shows, in the page's order."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.demo.terminal import Demo
from tests.support.process import Member, clean_environment
from tests.system.docs import shell
from tests.system.docs.pages import matches, page, page_commands

pytestmark = pytest.mark.long

GRANTED = re.compile(r"^lease (\w+) granted", re.MULTILINE)


def first_lines(command: str, count: int, environment: dict[str, str]) -> str:
    """Return the first lines of a command that runs until the reader presses Ctrl-C."""
    with subprocess.Popen(
        shlex.split(command), env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            return "".join(process.stdout.readline() for _ in range(count))
        finally:
            process.kill()


def follow_the_demo(text: str, directory: Path) -> str:
    """Press the key of each numbered step, and wait for the text that ends it. Return the first screen."""
    steps = re.findall(r"^\d\. Press `(\w)`[^`]*`([^`]+)`", text, re.M)
    assert len(steps) == 5
    events = {"k": "killed the leader", "p": "paused m", "s": "started m", "w": "wiped the disk"}
    with Demo(directory) as demo:
        first = demo.wait("0 lost").string
        for key, result in steps:
            demo.wait(r"\A(?!.*m\d +(?:starting|no answer))")
            demo.press(key, f"(?=.*{events[key]}).*{result}")
        demo.press("q")
        assert demo.wait_end() == 0
    return first


@pytest.mark.slow
def test_the_tutorial(kvorum: Member, tmp_path: Path) -> None:
    """The fixture stands for ``make run``. Like a reader, the test copies the ID of its own lease."""
    text = page("docs/tutorial.md").replace(":2379", f":{kvorum.client_port}")
    for name, content in re.findall(r"^<!-- (\w+\.\w+) -->\n```\w+\n(.*?)^```$", text, re.M | re.S):
        (tmp_path / name).write_text(content)
    environment = clean_environment() | shell.variables(kvorum.client_port, kvorum.peer_port, tmp_path)
    activate, *commands = page_commands(text)
    assert activate.text == ". .venv/bin/activate"
    assert environment["PATH"].startswith(str(Path(sys.executable).parent))  # which is what that does
    assert len(commands) >= 15
    shown = lease = GRANTED.search(text)[1]
    for command in commands:
        typed = command.text.replace(shown, lease)
        if typed.startswith("kvorumctl watch"):
            printed = first_lines(typed, len(command.output.splitlines()), environment)
        elif typed == "kvorum demo":
            printed = follow_the_demo(text, tmp_path)
        else:
            done = subprocess.run(
                typed, shell=True, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
            )
            assert done.returncode == 0, f"$ {typed}\n{done.stdout}{done.stderr}"
            printed = done.stdout
        if typed.startswith("kvorumctl lease grant"):
            lease = GRANTED.search(printed)[1]
        assert matches(command.output.replace(shown, lease), printed), f"line {command.line}: {printed}"
