"""LMDB as a library and as a file format: its errors and crashes, and the checks of its pages."""
