"""The metrics and the kinds of problems of the core and of all features, as the reference pages have them."""

import runpy
from pathlib import Path

_SCRIPTS = Path(__file__).parents[2] / "scripts" / "pages"
METRICS_SCRIPT = runpy.run_path(str(_SCRIPTS / "metrics_doc.py"))
PROBLEMS_SCRIPT = runpy.run_path(str(_SCRIPTS / "problems_doc.py"))
METRICS = METRICS_SCRIPT["all_metrics"]()
KINDS = PROBLEMS_SCRIPT["all_kinds"]()
