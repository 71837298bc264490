"""The whole product, with real processes, by subject. Markers and stages decide when a test runs."""
