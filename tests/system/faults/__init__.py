"""One real member whose disk, memory, descriptors or clients fail it."""
