"""A pytest plugin that writes the markers of each collected test to the file in ``KVORUM_TEST_LISTING``."""

import json
import os
from pathlib import Path


def pytest_collection_finish(session):
    markers = {item.nodeid: sorted({mark.name for mark in item.iter_markers()}) for item in session.items}
    Path(os.environ["KVORUM_TEST_LISTING"]).write_text(json.dumps(markers))
