"""The command ``kvorum console`` and its calls. ``tests/browser`` has the tests of its pages."""
