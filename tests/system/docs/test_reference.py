"""The reference pages on limits and tools match the code."""

import re
import runpy
from pkgutil import resolve_name

from tests.system.docs.pages import ROOT, page

UNITS = {"": 1, "s": 1, "KiB": 2**10, "MiB": 2**20, "GiB": 2**30, "MB": 10**6}


def test_the_limits_are_those_of_the_code():
    """A comment after a value names a constant of ``base/limits.py``, or one with its module."""
    text = page("docs/reference/limits.md")
    found = re.findall(r"(\d[\d,.]*) ?([A-Za-z]*)<!-- (\S+) -->", text)
    assert len(found) == len(re.findall(r"<!-- \S+ -->", text)) > 30
    for number, unit, name in found:
        value = resolve_name(f"kvorum.{name}" if "." in name else f"kvorum.base.limits.{name}")
        assert float(number.replace(",", "")) * UNITS[unit] == value, name


def test_the_pages_of_the_tools_are_fresh():
    pages = runpy.run_path(str(ROOT / "scripts" / "pages" / "tools_doc.py"))["pages"]()
    assert len(pages) == 2
    for path, text in pages.items():
        assert path.read_text() == text, "run scripts/pages/tools_doc.py"
