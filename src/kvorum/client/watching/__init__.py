"""The parts of ``client/watch.py``: the stream of responses in ``stream.py``, and what it is made of."""
