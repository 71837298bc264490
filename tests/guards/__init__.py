"""Records that a change must keep: the released interface, and the cost of a request."""
