"""Guards for the whole project: the documented names, the private interfaces, and the cost of a request."""
