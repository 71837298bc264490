"""Fixtures for tests that need etcd. pytest loads this module in every run, so it imports nothing large.

pytest reads every name of a plugin and the signature of each fixture, which would resolve ``lazy from``
imports. So the module uses full names, and its annotations remain text until a program asks for their types.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from importlib.machinery import ModuleSpec, PathFinder
from typing import Final

import pytest

lazy import kvorum.client
lazy import kvorum.embed.flags
lazy import kvorum.member.process.fork_client
lazy import kvorum.testing.anyio_fixtures
lazy import kvorum.testing.asyncio_fixtures
lazy import kvorum.testing.shared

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
        kvorum.member.process.fork_client.starter()


def pytest_collection_finish(session: pytest.Session) -> None:
    """Begin to load the server if a test will need it, and remember that for the next run."""
    config = session.config
    if not _runs_tests(config):
        return
    is_used = any(not _SHARED.isdisjoint(getattr(item, "fixturenames", ())) for item in session.items)
    if is_used:
        kvorum.member.process.fork_client.starter()
    if is_used != _was_used(config) and hasattr(config, "cache"):
        config.cache.set(_USED, is_used)


def _runs_tests(config: pytest.Config) -> bool:
    """Return whether tests run in this process. With pytest-xdist, they run only in its workers."""
    is_distributed = config.getoption("dist", "no") != "no" and not hasattr(config, "workerinput")
    return not is_distributed and not config.option.collectonly


def _was_used(config: pytest.Config) -> bool:
    return hasattr(config, "cache") and bool(config.cache.get(_USED, default=False))


@pytest.fixture(scope="session")
def etcd_flags() -> Mapping[str, kvorum.embed.flags.FlagValue]:
    """Return flags for ``etcd`` and ``etcd_cluster``. Override this fixture to set some."""
    return {}


@pytest.fixture(scope="session")
def kvorum_shared_member() -> Iterator[kvorum.testing.shared.Shared[kvorum.embed.Member]]:
    """Return the member behind ``etcd``."""
    with kvorum.testing.shared.Shared(kvorum.embed.Member) as shared:
        yield shared


@pytest.fixture(scope="session")
def kvorum_shared_cluster() -> Iterator[kvorum.testing.shared.Shared[kvorum.embed.Cluster]]:
    """Return the cluster behind ``etcd_cluster``."""
    with kvorum.testing.shared.Shared(lambda flags: kvorum.embed.Cluster(3, flags)) as shared:
        yield shared


@pytest.fixture
def etcd(
    kvorum_shared_member: kvorum.testing.shared.Shared[kvorum.embed.Member],
    etcd_flags: Mapping[str, kvorum.embed.flags.FlagValue],
) -> kvorum.embed.Member:
    """Return an etcd member without data. The tests of a session share it, one after the other."""
    return kvorum_shared_member.fresh(etcd_flags)


@pytest.fixture
def etcd_cluster(
    kvorum_shared_cluster: kvorum.testing.shared.Shared[kvorum.embed.Cluster],
    etcd_flags: Mapping[str, kvorum.embed.flags.FlagValue],
) -> kvorum.embed.Cluster:
    """Return an etcd cluster of three members without data and faults, shared in the same way."""
    return kvorum_shared_cluster.fresh(etcd_flags)


@pytest.fixture
def etcd_client(
    etcd: kvorum.embed.Member, kvorum_shared_member: kvorum.testing.shared.Shared[kvorum.embed.Member]
) -> Iterator[kvorum.client.Client]:
    """Return a client of ``etcd``. The tests share it as well, unless ``etcd`` is overridden."""
    if kvorum_shared_member.serves(etcd):
        yield kvorum_shared_member.client
    else:
        with etcd.client() as client:
            yield client


@pytest.fixture
def async_etcd_client(request: pytest.FixtureRequest, etcd: kvorum.embed.Member) -> kvorum.client.AsyncClient:
    """Return a client of ``etcd`` for asyncio. It works in tests of pytest-asyncio and of anyio.

    The client is closed in the event loop of the test. In other tests, the test closes the client.
    """
    if "anyio_backend" in request.fixturenames:
        fixture_for = kvorum.testing.anyio_fixtures.fixture_for
    elif request.config.pluginmanager.has_plugin("asyncio"):
        fixture_for = kvorum.testing.asyncio_fixtures.fixture_for
    else:
        return etcd.async_client()
    client: kvorum.client.AsyncClient = request.getfixturevalue(fixture_for(request))
    return client
