"""CONTRIBUTING.md is true: its paths exist, its map is complete, its commands do what it says."""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
import yaml

from tests.support.ports import free_port
from tests.support.process import clean_environment
from tests.system.docs import shell
from tests.system.docs.pages import ROOT, blocks, page, page_commands
from tests.tidy.source import make_targets

PAGE = page("CONTRIBUTING.md")
SUITES = page("docs/design/testing.md")
SOURCE = ROOT / "src" / "kvorum"


def rows(mark: str) -> list[list[str]]:
    """Return the cells of the table that follows a mark (an HTML comment), without its head."""
    table = PAGE.partition(f"<!-- {mark} -->\n\n")[2].partition("\n\n")[0]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in table.splitlines()[2:]]


def paths(cell: str) -> list[str]:
    return re.findall(r"`([\w/.]+)`", cell)


def folders(parent: Path) -> set[str]:
    return {path.parent.name for path in parent.glob("*/__init__.py")}


def test_the_map_leads_to_files_that_exist() -> None:
    missing = []
    assert rows("map")
    for feature, code, tests in rows("map"):
        missing += [(feature, name) for name in paths(code) if not exists(name, SOURCE, ROOT)]
        missing += [(feature, name) for name in paths(tests) if not exists(name, ROOT / "tests/system")]
    assert not missing


def exists(name: str, *parents: Path) -> bool:
    return any((parent / name).exists() for parent in parents)


def test_every_package_and_every_test_folder_is_explained() -> None:
    described = set(paths(page("ARCHITECTURE.md")))
    features = {f"features/{name}" for name in folders(SOURCE / "features")}
    assert {f"{name}/" for name in folders(SOURCE) | features} <= described
    assert [name for name in folders(ROOT / "tests") - folders(SOURCE) if f"`tests/{name}" not in PAGE] == []
    assert folders(ROOT / "tests/features") == folders(SOURCE / "features")


def test_other_paths_exist() -> None:
    named = re.findall(r"(?<![\w/])(?:src|tests|docs|bench)/[\w/-]+(?:\.\w+)?", PAGE + SUITES)
    assert len(named) > 20
    assert [name for name in named if not (ROOT / name).exists()] == []


def test_the_targets_of_the_larger_suites_exist() -> None:
    named = set(re.findall(r"`make ([a-z0-9-]+)", SUITES + page("bench/README.md")))
    assert named <= make_targets()


def test_the_sample_test_is_shown_whole() -> None:
    name, text = re.findall(r"^<!-- (tests/\S+) -->\n```python\n(.*?)^```$", PAGE, re.M | re.S)[0]
    assert text == (ROOT / name).read_text()


def test_the_table_of_dependencies_is_complete() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    needed = [re.split(r"[><=;\[ ]", requirement)[0] for requirement in project["dependencies"]]
    assert [name for name, _ in rows("dependencies")] == needed


def test_make_knows_the_targets() -> None:
    """The targets would install things and run this suite, so make only shows what it would do."""
    for block in blocks(PAGE):
        for line in block.text.splitlines() if block.language == "sh" else ():
            done = subprocess.run(
                [*line.split(), "--dry-run"], cwd=ROOT, env=clean_environment(), check=False
            )
            assert done.returncode == 0, line


@pytest.mark.slow
def test_the_commands(tmp_path: Path) -> None:
    """They run in a directory that looks like a checkout, so that what they write is not left in this one."""
    commands = page_commands(PAGE)
    assert len(commands) >= 10
    checkout = tmp_path / "checkout"
    checkout.mkdir()
    for path in ROOT.iterdir():
        if not path.name.startswith(".") and path.suffix != ".etcd":
            (checkout / path.name).symlink_to(path)
    (checkout / ".venv").symlink_to(sys.prefix)
    port = free_port()
    shell.check(commands, checkout, port, shell.variables(port, free_port(), tmp_path))


def test_hooks_and_hosted_runs_use_the_same_checks() -> None:
    hooks = yaml.safe_load(page(".pre-commit-config.yaml"))["repos"][0]["hooks"]
    assert [hook["entry"] for hook in hooks] == ["make check"]
    steps = yaml.safe_load(page(".github/workflows/ci.yml"))["jobs"]["test"]["steps"]
    assert steps[-1] == {"run": ".ci/run"}
