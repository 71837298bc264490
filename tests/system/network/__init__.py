"""Clusters in network namespaces, with slow links and silently dropped packets (``make test-network``)."""

MARKERS = ("network",)
