"""Real clusters under several times the load that they can handle. The tests need a quiet machine."""
