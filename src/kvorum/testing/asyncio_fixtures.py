"""The client for asyncio, in the event loops of pytest-asyncio."""

from collections.abc import AsyncIterator
from types import ModuleType

import pytest
import pytest_asyncio

from kvorum.client import AsyncClient
from kvorum.embed import Member


def fixture_for(request: pytest.FixtureRequest) -> str:
    """Return the name of a fixture with a client in the event loop of the test."""
    marker = request.node.get_closest_marker("asyncio")
    given = {} if marker is None else marker.kwargs
    scope = given.get("loop_scope") or request.config.getini("asyncio_default_test_loop_scope")
    name = f"kvorum_client_in_{scope}_loop"
    manager = request.config.pluginmanager
    if not manager.has_plugin(name):

        @pytest_asyncio.fixture(name=name, loop_scope=scope)
        async def client_in_loop(etcd: Member) -> AsyncIterator[AsyncClient]:
            """Return a client, and close it after the test."""
            async with etcd.async_client() as client:
                yield client

        plugin = ModuleType(name)
        vars(plugin)[name] = client_in_loop
        manager.register(plugin, name)
    return name
