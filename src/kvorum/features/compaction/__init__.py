"""``--auto-compaction-near-quota``: keeps the history from filling the quota.

``history.py`` measures what a compaction would free, ``compactor.py`` proposes it, and ``waiting.py`` delays
the writes that outrun it. If live keys are the cause, ``prefixes.py`` finds them.
"""
