"""Repeats each kind of request and error in a real cluster, and finds those that leave memory allocated.

A new method or route needs a request in ``kinds.py``. It must leave the members' data as it was.
"""
