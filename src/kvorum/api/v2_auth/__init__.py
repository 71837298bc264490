"""The users of the v2 API. They guard v3 even if ``features/v2`` is off, because v2's keys are still stored.

``credentials.py`` checks them, and ``guard.py`` applies them to gRPC calls.
"""
