"""The private network of a test."""

import pytest

from tests.system.deploy.machines import Network


@pytest.fixture
def network(tmp_path):
    with Network(tmp_path) as network:
        yield network
