"""Files, threads, standard streams, the end of a process, and which build runs."""
