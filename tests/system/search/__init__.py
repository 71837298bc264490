"""Suites that draw from a seed. ``make search`` gives them new ones, and the release check fixed ones."""
