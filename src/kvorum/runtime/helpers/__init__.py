"""Helper processes, in which a member runs long work and the console."""
