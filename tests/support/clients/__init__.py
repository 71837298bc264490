"""Clients of particular protocols and tools, beside the gRPC client in ``support/client.py``."""
