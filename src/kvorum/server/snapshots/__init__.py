"""Snapshots: when a member cuts its log, and how it sends its database to another member."""
