"""Adds the operator's optional libraries, such as those for tracing, after the pinned ones."""

import sys

sys.path.append("/usr/local/lib/kvorum")
