"""The command ``kvorum console`` and its calls. ``tests/system/browser`` tests its pages."""
