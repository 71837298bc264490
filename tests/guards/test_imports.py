"""The libraries can be inspected, and work in a program that makes all imports lazy."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.process import clean_environment

pytestmark = pytest.mark.long

INSPECT = """
import importlib, inspect, pkgutil, sys, typing
sys.modules["opentelemetry"] = None

def check(value):
    value = getattr(value, "fget", None) or getattr(value, "__func__", value)
    value = inspect.unwrap(value) if callable(value) else value
    if inspect.isfunction(value) and value.__module__.startswith("kvorum."):
        inspect.signature(value)
        typing.get_type_hints(value)

for package in map(importlib.import_module, sys.argv[1:]):
    for found in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
        for _, value in inspect.getmembers(importlib.import_module(found.name)):
            if getattr(value, "__module__", None) == found.name:
                check(value)
                if inspect.isclass(value):
                    typing.get_type_hints(value)
                    for member in vars(value).values():
                        check(member)
"""
PROGRAM = """
import asyncio
import kvorum.etcd3
from kvorum.client import Client, Lock
from kvorum.embed import Member

async def read(member):
    async with member.async_client() as etcd, etcd.lock("name"):
        return await etcd.get("key")

with Member() as member, Client(member.endpoint) as etcd:
    with etcd.lock("name"):
        etcd.put("key", "value")
    assert asyncio.run(read(member)).value == b"value"

    kvorum.etcd3.install_as_etcd3()
    import etcd3.exceptions
    assert etcd3.exceptions is kvorum.etcd3.exceptions
    host, port = member.endpoint.removeprefix("http://").split(":")
    with etcd3.client(host, int(port)) as old:
        assert old.get("key")[0] == b"value"

assert repr(object.__new__(Lock)) == "<Lock, incomplete>"
"""
PYTEST = """
import sys
# pytest's own importer fails if its imports are lazy.
sys.set_lazy_imports_filter(lambda importer, *_: not importer.startswith("_pytest"))
import pytest
sys.exit(pytest.main())
"""


def python(*arguments: str, directory: Path | None = None) -> None:
    environment = clean_environment() | {"PYTHON_LAZY_IMPORTS": "all"}
    subprocess.run([sys.executable, *arguments], env=environment, cwd=directory, check=True)


def test_annotations_can_be_evaluated_without_opentelemetry() -> None:
    packages = [f"kvorum.{name}" for name in ("client", "embed", "etcd3", "testing")]
    subprocess.run([sys.executable, "-c", INSPECT, *packages], check=True)


def test_the_clients_work_if_all_imports_are_lazy() -> None:
    python("-c", PROGRAM)


def test_the_fixtures_work_if_all_imports_are_lazy(tmp_path: Path) -> None:
    (tmp_path / "test_put.py").write_text("def test_put(etcd_client): etcd_client.put('key', 'value')")
    python("-c", PYTEST, "-q", directory=tmp_path)
