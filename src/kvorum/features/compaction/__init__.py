"""Automatic compaction: on a schedule (``--auto-compaction-retention``), and near the quota.

``schedule.py`` has etcd's two modes. For ``--auto-compaction-near-quota``, ``history.py`` measures what a
compaction would free, ``near_quota.py`` proposes it, and ``waiting.py`` delays the writes that outrun it. If
live keys are the cause, ``prefixes.py`` finds them.
"""
