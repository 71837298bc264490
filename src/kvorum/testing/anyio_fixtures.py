"""The client for asyncio, in the event loop of anyio's plugin."""

import sys
from collections.abc import AsyncIterator
from typing import Final

import pytest

from kvorum.client import AsyncClient
from kvorum.embed import Member

_NAME: Final = "kvorum_client_in_anyio"
_OTHER_BACKEND: Final = (
    "async_etcd_client needs asyncio. Define a fixture `anyio_backend` that returns 'asyncio',"
    " or use `etcd_client`"
)


def fixture_for(request: pytest.FixtureRequest) -> str:
    """Return the name of a fixture with a client in the event loop of the test."""
    if request.getfixturevalue("anyio_backend_name") != "asyncio":
        pytest.fail(_OTHER_BACKEND, pytrace=False)
    manager = request.config.pluginmanager
    if not manager.has_plugin(_NAME):
        manager.register(sys.modules[__name__], _NAME)
    return _NAME


@pytest.fixture(name=_NAME)
async def client_in_anyio(etcd: Member) -> AsyncIterator[AsyncClient]:
    """Return a client, and close it after the test."""
    async with etcd.async_client() as client:
        yield client
