"""``kvorumctl doctor``: ``facts.py`` asks the members, and ``checks.py`` judges their responses."""
