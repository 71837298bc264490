"""The reference pages on limits and tools match the code."""

import re
import runpy
from pkgutil import resolve_name

import pytest

from kvorum.base import limits
from tests.system.docs.pages import ROOT, page

UNITS = {"": 1, "s": 1, "KiB": 2**10, "MiB": 2**20, "GiB": 2**30, "MB": 10**6}


@pytest.mark.parametrize(
    ("path", "least"), [("reference/limits.md", 30), ("operating/troubleshooting.md", 10)]
)
def test_the_limits_are_those_of_the_code(path, least):
    """A comment after a value names a limit of the core or of a feature, or a constant with its module."""
    known = dict(vars(limits))
    for file in ROOT.glob("src/kvorum/features/*/limits.py"):
        known |= runpy.run_path(str(file))
    text = page(f"docs/{path}").replace("<!-- retry -->", "")
    found = re.findall(r"(\d[\d,.]*) ?([A-Za-z]*)<!-- (\S+) -->", text)
    assert len(found) == len(re.findall(r"<!-- \S+ -->", text)) > least
    for number, unit, name in found:
        value = resolve_name(f"kvorum.{name}") if "." in name else known[name]
        assert float(number.replace(",", "")) * UNITS[unit] == value, name


def test_the_pages_of_the_tools_are_fresh():
    pages = runpy.run_path(str(ROOT / "scripts" / "pages" / "tools_doc.py"))["pages"]()
    assert len(pages) == 2
    for path, text in pages.items():
        assert path.read_text() == text, "run scripts/pages/tools_doc.py"
