"""The reference page on metrics matches the code."""

import re

from tests.support.declarations import METRICS, METRICS_SCRIPT
from tests.system.docs.pages import page

PAGE = page("docs/reference/metrics.md")


def test_the_list_of_metrics_is_current():
    assert METRICS_SCRIPT["fresh_page"]() == PAGE, "run scripts/pages/metrics_doc.py"


def test_each_metric_is_listed_once():
    """A new prefix needs a section in the script."""
    listed = re.findall(r"^\| `(\w+)\S*` \| (?:counter|gauge|histogram) \|", PAGE, re.MULTILINE)
    assert sorted(listed) == sorted(METRICS)
