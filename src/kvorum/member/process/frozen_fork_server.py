"""Runs ``fork_server.py`` in a frozen program, which cannot execute the text that an interpreter gets."""

import importlib
import sys

from kvorum.member.process.fork_server import serve

if __name__ == "__main__" and serve(int(sys.argv[1]), sys.argv[2]):
    sys.exit(importlib.import_module("kvorum.main").main())
