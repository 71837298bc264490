"""The reference pages on metrics and on the diagnostic commands match the code."""

import re
import runpy

from kvorum.telemetry.metrics.catalogue import CATALOGUE
from tests.system.docs.pages import ROOT, page

METRICS = page("docs/reference/metrics.md")


def test_the_list_of_metrics_is_current():
    fresh = runpy.run_path(str(ROOT / "scripts" / "pages" / "metrics_doc.py"))["fresh_page"]()
    assert fresh == METRICS, "run scripts/pages/metrics_doc.py"


def test_each_metric_is_listed_once():
    """A member can expose only metrics of the catalogue. A new prefix needs a section in the script."""
    listed = re.findall(r"^\| `(\w+)\S*` \| (?:counter|gauge|histogram) \|", METRICS, re.MULTILINE)
    assert sorted(listed) == sorted(CATALOGUE)
