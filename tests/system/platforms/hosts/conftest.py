"""These tests download packages, so unlike the others they keep the user's proxy variables."""

import os

import pytest

from tests.support.surroundings import PROXIES


@pytest.fixture(scope="session", autouse=True)
def _proxies():
    os.environ.update(PROXIES)
