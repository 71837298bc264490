"""Reads all files of a running member for its scrubber (``member/scrub/``)."""
