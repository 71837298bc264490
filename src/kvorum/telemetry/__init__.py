"""What a process tells its operator: the log and the metrics. The code that counts is not here."""
