"""``pip install kvorum`` brings the packages of all flags and examples. A member imports them late."""

import ast
import re
import sys
import tomllib
from importlib.metadata import packages_distributions
from pathlib import Path
from typing import Final

import pytest

from tests.support.client import Client
from tests.support.process import Member, Program
from tests.system.docs.pages import ROOT

pytestmark = pytest.mark.long

HIDE: Final = """
import sys
for name in ("cryptography", "dns", "jwt", "yaml"):
    sys.modules[name] = None
"""
MEMBER: Final = HIDE + "from kvorum.main import main; sys.exit(main())"


def test_a_member_with_the_default_flags(tmp_path: Path) -> None:
    member = Member(Program("kvorum", (sys.executable, "-c", MEMBER)), tmp_path / "data").start()
    try:
        with Client(member.endpoint) as client:
            client.put(b"colour", b"green")
            assert client.get(b"colour") == b"green"
    finally:
        member.close()


def imports_of(path):
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            yield from (alias.name.partition(".")[0] for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield node.module.partition(".")[0]


@pytest.mark.slow
def test_a_plain_install_has_all_that_the_source_and_the_examples_import():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    required = {re.split("[><=]", requirement)[0].lower() for requirement in project["dependencies"]}
    installed = {
        name
        for name, packages in packages_distributions().items()
        if required & set(map(str.lower, packages))
    }
    examples = list(ROOT.glob("examples/v[23]/*.py"))
    imported = {name for path in (*examples, *ROOT.glob("src/**/*.py")) for name in imports_of(path)}
    others = imported - installed - sys.stdlib_module_names - {path.stem for path in examples}
    # Only tracing, S3, the archive's encryption, the hooks for pytest and PyInstaller, and mypyc need more.
    extras = {"opentelemetry", "obstore", "pyrage", "PyInstaller"}
    assert others == {"kvorum", *extras, "pytest", "pytest_asyncio", "mypy_extensions"}
