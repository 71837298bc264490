"""An operator's scenarios, each run on real processes with self-repair and without it.

``table.py`` has the scenarios, ``site.py`` carries out their steps and records what clients see, and
``test_comparison.py`` compares the two runs.
"""
