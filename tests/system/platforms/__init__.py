"""Suites of ``make test-platforms``: other systems and architectures, real hosts, the ecosystem."""
