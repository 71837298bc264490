"""``make test-sanitized``: the build with AddressSanitizer, in real clusters and with mutated inputs.

pytest runs the source. Only the processes that get the variables of the fixture ``sanitized`` run the build.
"""

import pytest

MARKERS = (pytest.mark.slow, pytest.mark.sanitized)
