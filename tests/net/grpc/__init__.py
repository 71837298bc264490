"""Tests of the client port: HTTP/2 and gRPC."""
