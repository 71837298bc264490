"""The command ``kvorum console`` and its calls. ``tests/system/release/browser`` tests its pages."""
