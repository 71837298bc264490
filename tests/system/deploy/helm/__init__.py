"""The Helm chart. ``make test-helm`` runs the tests that need an API server."""

MARKERS = ("helm",)
