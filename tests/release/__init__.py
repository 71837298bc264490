"""``make test-release``: all tests that the gate in ``.ci/run`` leaves out."""
