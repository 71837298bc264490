"""Suites of the release check, ``make test-release``. The gate runs the cheaper tests among them too."""
