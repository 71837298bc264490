"""Files, threads, standard streams and the end of a process."""
