"""Traces for OpenTelemetry (``--enable-distributed-tracing``)."""
