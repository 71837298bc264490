"""The programs in docs/using/embedding.md and docs/using/testing.md run."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import peers
from tests.support.ports import free_port
from tests.support.process import clean_environment
from tests.system.docs.pages import ROOT, blocks, page

pytestmark = pytest.mark.long

EXAMPLES = ROOT / "examples" / "ephemeral"


def run(command: list[str], directory: Path) -> str:
    """Run a command with our programs first in PATH. Return what it printed."""
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    done = subprocess.run(
        command,
        cwd=directory,
        env=clean_environment({"PATH": path, "TMPDIR": str(directory)}),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.slow
def test_programs_with_a_store(tmp_path: Path) -> None:
    """They run in one process, because each needs the server's modules."""
    programs = [block.text for block in blocks(page("docs/using/embedding.md")) if block.language == "python"]
    assert len(programs) == 5
    one_peer = f"import os; os.environ.update(NAME='a', PEERS='a=127.0.0.1:{free_port()}')"
    printed = run([sys.executable, "-c", "\n".join([one_peer, *programs])], tmp_path)
    assert re.fullmatch(r"open\nhttp://127\.0\.0\.1:[1-9]\d*\ngreen\n", printed)


@pytest.mark.slow
def test_the_program_in_the_readme(tmp_path: Path) -> None:
    (program,) = (block.text for block in blocks(page("README.md")) if block.language == "python")
    assert run([sys.executable, "-c", program], tmp_path) == "hello\n"


@pytest.mark.slow
def test_tests_with_pytest(tmp_path: Path) -> None:
    tests = re.findall(
        r"^<!-- (\w+\.py) -->\n```python\n(.*?)^```$", page("docs/using/testing.md"), re.M | re.S
    )
    for name, text in tests:
        (tmp_path / name).write_text(text)
    (tmp_path / "pytest.ini").write_text("[pytest]\naddopts = -p no:cacheprovider -p no:asyncio\n")
    assert "9 passed" in run([sys.executable, "-m", "pytest"], tmp_path)


def test_the_page_shows_each_example_whole_or_links_to_it() -> None:
    text = page("docs/using/testing.md")
    shown = dict(re.findall(r"^<!-- (examples/\S+) -->\n```\w+\n(.*?)^```$", text, re.M | re.S))
    assert shown == {name: page(name) for name in shown}
    linked = re.findall(r"\]\(\.\./\.\./(examples/\S+?)\)", text)
    assert {*shown, *linked} == {str(path.relative_to(ROOT)) for path in EXAMPLES.iterdir()}


@pytest.mark.slow
@pytest.mark.parametrize(
    "command", [["node", "--test"], ["java"], ["go", "test"]], ids=lambda command: command[0]
)
def test_the_examples_in_other_languages(command: list[str], tmp_path: Path) -> None:
    """Each leaves no data behind."""
    peers.program(command[0])
    suffix = {"node": ".js", "java": ".java", "go": ".go"}[command[0]]
    (example,) = EXAMPLES.glob(f"*{suffix}")
    run([*command, str(example)], tmp_path)
    assert not list(tmp_path.glob("kvorum-*"))
