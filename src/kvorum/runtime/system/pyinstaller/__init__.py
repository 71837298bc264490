"""Hooks for PyInstaller, which finds them by an entry point. The files have the names that it requires."""

import os


def hook_dirs() -> list[str]:
    return [os.path.dirname(__file__)]
