"""A member as a process: its signals and exit codes, and the forks that other programs ask for."""
