"""Work on the whole store: compacting, defragmenting, hashing, measuring, checking and replacing it."""
