"""The parts of ``client/watch.py``: how a watch starts, and how it keeps its position current."""
