"""Records that a change must keep: the released interface, the private ones, and the cost of a request."""
