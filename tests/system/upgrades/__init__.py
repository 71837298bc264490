"""Upgrades: the files of earlier releases, and clusters whose members run different releases."""

MARKERS = ("upgrade",)
