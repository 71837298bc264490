"""The parts of ``client/watch.py``: how a watch starts, keeps its position, and retries."""
