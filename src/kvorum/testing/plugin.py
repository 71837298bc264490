"""Fixtures for tests that need etcd. pytest loads this module in every run, so it imports nothing large."""

import sys
from collections.abc import Iterator, Mapping, Sequence
from importlib.machinery import ModuleSpec, PathFinder
from typing import TYPE_CHECKING, Final

import pytest

if TYPE_CHECKING:
    from kvorum.client import AsyncClient, Client
    from kvorum.embed import Cluster, Member
    from kvorum.embed.flags import FlagValue
    from kvorum.testing.shared import Shared

_USED: Final = "kvorum/used"
"""The entry in pytest's cache."""
_SHARED: Final = frozenset(("kvorum_shared_member", "kvorum_shared_cluster"))


class _PlainImports:
    """Imports Kvorum's modules from the bytecode that pip has written.

    pytest rewrites the assertions in every module of a package that has a plugin. That compiles the client
    again, and would delay the first test.
    """

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None, _target: object = None, /) -> ModuleSpec | None:
        """Find a module of Kvorum as Python does."""
        return PathFinder.find_spec(name, path) if name.startswith("kvorum.") else None


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Get ahead of pytest's own importer before a ``conftest.py`` imports Kvorum."""
    finder = _PlainImports()
    sys.meta_path.insert(0, finder)

    def remove() -> None:
        if finder in sys.meta_path:
            sys.meta_path.remove(finder)

    early_config.add_cleanup(remove)


def pytest_configure(config: pytest.Config) -> None:
    """Begin to load the server if the last run has used it, so that it is ready before the first test."""
    if _runs_tests(config) and _was_used(config):
        _load_server()


def pytest_collection_finish(session: pytest.Session) -> None:
    """Begin to load the server if a test will need it, and remember that for the next run."""
    config = session.config
    if not _runs_tests(config):
        return
    is_used = any(not _SHARED.isdisjoint(getattr(item, "fixturenames", ())) for item in session.items)
    if is_used:
        _load_server()
    if is_used != _was_used(config) and hasattr(config, "cache"):
        config.cache.set(_USED, is_used)


def _runs_tests(config: pytest.Config) -> bool:
    """Return whether tests run in this process. With pytest-xdist, they run only in its workers."""
    is_distributed = config.getoption("dist", "no") != "no" and not hasattr(config, "workerinput")
    return not is_distributed and not config.option.collectonly


def _was_used(config: pytest.Config) -> bool:
    return hasattr(config, "cache") and bool(config.cache.get(_USED, default=False))


def _load_server() -> None:
    from kvorum.member.process.fork_client import starter

    starter()


@pytest.fixture(scope="session")
def etcd_flags() -> Mapping[str, FlagValue]:
    """Return flags for ``etcd`` and ``etcd_cluster``. Override this fixture to set some."""
    return {}


@pytest.fixture(scope="session")
def kvorum_shared_member() -> Iterator[Shared[Member]]:
    """Return the member behind ``etcd``."""
    from kvorum.embed import Member
    from kvorum.testing.shared import Shared

    with Shared(Member) as shared:
        yield shared


@pytest.fixture(scope="session")
def kvorum_shared_cluster() -> Iterator[Shared[Cluster]]:
    """Return the cluster behind ``etcd_cluster``."""
    from kvorum.embed import Cluster
    from kvorum.testing.shared import Shared

    with Shared(lambda flags: Cluster(3, flags)) as shared:
        yield shared


@pytest.fixture
def etcd(kvorum_shared_member: Shared[Member], etcd_flags: Mapping[str, FlagValue]) -> Member:
    """Return an etcd member without data. The tests of a session share it, one after the other."""
    return kvorum_shared_member.fresh(etcd_flags)


@pytest.fixture
def etcd_cluster(kvorum_shared_cluster: Shared[Cluster], etcd_flags: Mapping[str, FlagValue]) -> Cluster:
    """Return an etcd cluster of three members without data and faults, shared in the same way."""
    return kvorum_shared_cluster.fresh(etcd_flags)


@pytest.fixture
def etcd_client(etcd: Member, kvorum_shared_member: Shared[Member]) -> Iterator[Client]:
    """Return a client of ``etcd``. The tests share it as well, unless ``etcd`` is overridden."""
    if kvorum_shared_member.serves(etcd):
        yield kvorum_shared_member.client
    else:
        with etcd.client() as client:
            yield client


@pytest.fixture
def async_etcd_client(request: pytest.FixtureRequest, etcd: Member) -> AsyncClient:
    """Return a client of ``etcd`` for asyncio. It works in tests of pytest-asyncio and of anyio.

    The client is closed in the event loop of the test. In other tests, the test closes the client.
    """
    if "anyio_backend" in request.fixturenames:
        from kvorum.testing.anyio_fixtures import fixture_for
    elif request.config.pluginmanager.has_plugin("asyncio"):
        from kvorum.testing.asyncio_fixtures import fixture_for
    else:
        return etcd.async_client()
    client: AsyncClient = request.getfixturevalue(fixture_for(request))
    return client
