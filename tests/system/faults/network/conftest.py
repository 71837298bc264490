"""The private network of a test."""

import pytest

from tests.system.deploy.machines import Network
from tests.system.faults.network.testbed import Testbed


@pytest.fixture
def testbed(tmp_path):
    """A network with a client's host, on which the test forms a cluster. All its processes end with it."""
    with Network(tmp_path) as network:
        yield Testbed(network)
