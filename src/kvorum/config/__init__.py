"""The settings of a member, from flags, the environment and a file. ``sources.py`` reads a ``Config``."""
