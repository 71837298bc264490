"""The parts of ``client/watch.py``: how a watch finds a member, keeps its position, and retries."""
