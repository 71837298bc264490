"""The harness of ``python -m bench``: its rows and loads, the servers that take turns, and the results.

The benchmarks in ``bench/separate`` use it too, and it imports none of them.
"""
