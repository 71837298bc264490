"""The command ``kvorum console`` and its calls. ``tests/system/browser`` has the tests of its pages."""
