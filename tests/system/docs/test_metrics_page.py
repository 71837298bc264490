"""The reference pages on metrics and on the diagnostic commands match the code."""

import re
import runpy

from kvorum.base import limits
from kvorum.telemetry.metrics.catalogue import CATALOGUE
from tests.system.docs.pages import ROOT, page

METRICS = page("docs/reference/metrics.md")
UNITS = {"": 1, "s": 1, "KiB": 2**10, "MiB": 2**20}


def test_the_list_of_metrics_is_current():
    fresh = runpy.run_path(str(ROOT / "scripts" / "pages" / "metrics_doc.py"))["fresh_page"]()
    assert fresh == METRICS, "run scripts/pages/metrics_doc.py"


def test_each_metric_is_listed_once():
    """A member can expose only metrics of the catalogue. A new prefix needs a section in the script."""
    listed = re.findall(r"^\| `(\w+)\S*` \| (?:counter|gauge|histogram) \|", METRICS, re.MULTILINE)
    assert sorted(listed) == sorted(CATALOGUE)


def test_the_limits_of_the_diagnostic_commands_are_those_of_the_code():
    text = page("docs/reference/diagnostics.md")
    found = re.findall(r"(\d[\d,.]*) ?([A-Za-z]*)<!-- (\S+) -->", text)
    assert len(found) == text.count("<!--") > 0
    for number, unit, name in found:
        assert float(number.replace(",", "")) * UNITS[unit] == getattr(limits, name), name
