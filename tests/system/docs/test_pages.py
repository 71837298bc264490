"""Each command of a document is run by a test, and those of README.md print what it shows."""

import re
import subprocess
from pathlib import Path
from typing import Final

import pytest

from tests.support.ports import free_port
from tests.support.process import clean_environment
from tests.system.docs import shell
from tests.system.docs.guides.reader import ON_DEBIAN, guides
from tests.system.docs.pages import (
    ELLIPSIS,
    ROOT,
    Block,
    Command,
    blocks,
    commands,
    documents,
    matches,
    page,
    page_commands,
)

pytestmark = pytest.mark.long

TOUR = frozenset({"A tour of two minutes"})
PAGES = documents()
GUIDES = [*guides(), *ON_DEBIAN]


RUN: Final = {
    "README.md": TOUR,
    "CONTRIBUTING.md": None,  # test_contributing.py
    "docs/tutorial.md": None,  # test_tutorial.py
    "docs/using/clients.md": {"From Python", "From Node"},  # test_examples.py
    "docs/using/console.md": None,  # tests/console/test_command.py
    "docs/operating/kubernetes.md": None,  # tests/system/operating/test_kubernetes.py
    "docs/using/raft.md": None,
    **dict.fromkeys(GUIDES),  # tests/system/operating/test_docs.py and tests/system/platforms/hosts
}
"""The documents whose commands tests run, with their headings (None: all of them)."""
WITH_SCRIPTS = (
    "README.md",
    "CONTRIBUTING.md",
    "docs/operating/coredns.md",
    "docs/operating/migrate.md",
    "docs/using/frameworks.md",  # tests/system/ecosystem/programs/frameworks.py
    "docs/operating/backups.md",
    "docs/operating/install.md",
)
"""``test_encryption.py`` and ``test_package.py`` run the last two."""


def test_each_command_of_a_document_is_run_somewhere() -> None:
    for name in PAGES:
        for block in blocks(page(name)):
            if block.language == "console":
                assert name in RUN, f"{name}:{block.line}: is not run"
                headings = RUN[name]
                assert headings is None or block.heading in headings, f"{name}:{block.line}: is not run"
            if block.language in ("sh", "bash"):
                assert name in WITH_SCRIPTS, f"{name}:{block.line}: is not run"


def test_commands_of_the_manual_fit_on_the_screen() -> None:
    for name in PAGES:
        for command in page_commands(page(name)) if name.startswith("docs/") else ():
            assert max(map(len, command.text.splitlines())) <= 120, f"{name}:{command.line}"


_SCAFFOLDING: Final = re.compile(
    r"\w\(\) *\{|(?:^|[;&|] *)(?:until|while|sleep) |(?<![&>])&(?![&>])|\$!", re.M
)
"""Shell functions, polling loops and background jobs."""


def is_scaffolding(command: str) -> bool:
    return bool(_SCAFFOLDING.search(re.sub(r"'[^']*'|\"[^\"]*\"", "", command)))


def test_guides_show_what_a_person_would_type() -> None:
    """Setup and waiting belong in comments: see ``tests/system/docs/guides``."""
    found = [
        f"{name}:{command.line}: {command.text}"
        for name in GUIDES
        for command in page_commands(page(name))
        if is_scaffolding(command.text)
    ]
    assert not found, "\n".join(found)


def test_the_production_guide_is_short_and_the_readme_has_its_commands() -> None:
    guide = page("docs/operating/production.md")
    found = page_commands(guide, frozenset({"Create the cluster"}))
    assert len(guide.split()) <= 700
    assert len(found) <= 8
    assert not any(re.search(r"&&|;(?! do)|\bETCD_|restart", command.text) for command in found)
    (block,) = (block for block in blocks(page("README.md")) if block.heading == "A production cluster")
    assert block.text.splitlines() == [f"[{command.hosts}]# {command.text}" for command in found]


def test_the_two_commands() -> None:
    """They would run this suite, and a server on the default port, so make only prints the commands."""
    (block,) = (block for block in blocks(page("README.md")) if block.language == "sh")
    would_do = []
    for line in block.text.splitlines():
        done = subprocess.run(
            [*line.split(), "--dry-run"],
            cwd=ROOT,
            env=clean_environment(),
            capture_output=True,
            text=True,
            check=True,
        )
        would_do.append(done.stdout)
    assert re.search(r"^exec (\.venv|installed)/bin/kvorum$", would_do[0], re.MULTILINE)
    assert re.search(r"^\.venv/bin/python -m pytest", would_do[1], re.MULTILINE)


@pytest.mark.parametrize("program", ["etcdctl", "kvorumctl"])
def test_the_tour(program: str, tmp_path: Path) -> None:
    """The member is started as by ``make run``, on another port."""
    tour = page_commands(page("README.md").replace("etcdctl ", f"{program} "), TOUR)
    assert len(tour) >= 10
    started = [Command("kvorum 2>kvorum.log &", "", 0), Command("kvorumctl endpoint health", ELLIPSIS, 0)]
    port = free_port()
    environment = shell.variables(port, free_port(), tmp_path)
    shell.check([*started, *tour], tmp_path / "tour", port, environment)


@pytest.mark.slow
def test_the_simulator_as_a_teacher(tmp_path: Path) -> None:
    (tmp_path / "home").mkdir()
    found = page_commands(page("docs/using/raft.md"))
    assert len(found) >= 3
    shell.check(found, tmp_path / "home", free_port(), shell.variables(free_port(), free_port(), tmp_path))


def test_the_changelog_knows_this_version() -> None:
    from kvorum import __version__

    release, is_unreleased, _ = __version__.partition(".dev")
    date = "Unreleased" if is_unreleased else r"\d{4}-\d\d-\d\d"
    assert re.search(rf"^## \[{re.escape(release)}\] - {date}$", page("CHANGELOG.md"), re.M)


def test_failpoint_actions_are_those_of_the_code() -> None:
    from kvorum.runtime import failpoint

    table = page("docs/design/testing.md").partition("| action |")[2].partition("\n\n")[0]
    actions = re.findall(r"`(\w+(?:\(\w+\))?)`", table)
    assert len(actions) >= 5
    for action in actions:
        failpoint.configure(f"apply_before={action.replace('seconds', '1')}*0")
    failpoint.configure("")


# --- the helpers can fail ------------------------------------------------------------


@pytest.mark.parametrize(
    ("expected", "actual", "same"),
    [
        ("OK\n", "OK\n", True),
        ("OK\n", "OK\nmore\n", False),
        ("", "Error\n", False),
        ("a ... c\n", "a b c\n", True),
        ("...\n│ keys │     3 │\n...\n", "┌\n│ keys  │     3 │\n└\n", True),
        ("...\n│ keys │     3 │\n...\n", "┌\n│ keys  │     4 │\n└\n", False),
        ("a.b", "axb", False),
    ],
)
def test_outputs_are_compared(expected: str, actual: str, same: bool) -> None:
    assert matches(expected, actual) is same


def test_scaffolding_is_noticed() -> None:
    assert all(map(is_scaffolding, ("member() {", "a; until b; do :; done", "kvorum 2>log &", "kill $!")))
    assert not any(map(is_scaffolding, ("a && b 2>&1", "curl 'url?a&b'", "kvorumctl lock x sleep 1")))


def test_a_wrong_page_is_noticed(tmp_path: Path) -> None:
    text = commands(Block("console", "$ echo a\na\n$ echo b >&2; false\nc\n", 7, "Nothing"))
    with pytest.raises(AssertionError, match="line 9"):
        shell.check(text, tmp_path / "wrong", 1, shell.variables(1, 2, tmp_path))
