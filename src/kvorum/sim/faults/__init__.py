"""The faults that a run injects."""
