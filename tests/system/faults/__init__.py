"""Members whose process, disk, memory, network or clients fail."""
