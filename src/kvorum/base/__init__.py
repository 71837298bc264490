"""Values and data structures for all layers: Go's text formats, URLs, sets of keys, and the limits.

Nothing here uses a socket, a file or the event loop.
"""
