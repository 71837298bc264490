"""A test suite starts an application several times in one process, which the examples must survive."""

import asyncio
import logging
import os
import re
import runpy
import sys
from contextlib import suppress
from importlib import import_module
from unittest.mock import MagicMock

import pytest

from kvorum.client import prefix
from kvorum.embed import Member
from tests.support.ports import free_port
from tests.support.waiting import wait_until
from tests.system.docs.pages import ROOT, page

pytestmark = pytest.mark.long

SERVICES = ROOT / "examples" / "services"


@pytest.fixture(scope="module")
def shared():
    with Member() as member:
        yield member


@pytest.fixture
def store(shared, monkeypatch):
    """A client of the examples' member. The frameworks are stand-ins; test_services.py has the real ones."""
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", shared.endpoint)
    monkeypatch.setattr(logging, "basicConfig", MagicMock())
    for name in ("fastapi", "flask", "django", "django.http", "reports"):
        monkeypatch.setitem(sys.modules, name, MagicMock())
    monkeypatch.setitem(sys.modules, "celery", MagicMock(shared_task=lambda **_: lambda task: task))
    with shared.client() as client:
        yield client
    for name in ("flask_service", "coordination"):
        if module := sys.modules.pop(name, None):
            module.etcd.close()


def test_fastapi(store):
    lifespan = runpy.run_path(str(SERVICES / "fastapi_service.py"))["lifespan"]

    async def serve():
        async with lifespan(None):
            await asyncio.to_thread(wait_until, lambda: store.get("reports/fastapi"))

    for _ in range(2):
        store.delete("reports/fastapi")
        asyncio.run(serve())
        assert not store.count(prefix("elections/"))


def test_flask(store, monkeypatch):
    monkeypatch.syspath_prepend(SERVICES)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    hooks, worker = runpy.run_path(str(SERVICES / "gunicorn.conf.py")), MagicMock(pid=os.getpid())
    for _ in range(2):
        store.delete("reports/flask")
        hooks["post_worker_init"](worker)
        wait_until(lambda: store.get("reports/flask"))
        hooks["worker_exit"](None, worker)
        assert not store.count(prefix("elections/"))


def test_the_programs_of_the_page_on_frameworks(store, monkeypatch, tmp_path):
    text = page("docs/using/frameworks.md")
    for name, code in re.findall(r"^<!-- (\w+\.py) -->\n```python\n(.*?)^```$", text, re.M | re.S):
        (tmp_path / name).write_text(code)
    monkeypatch.syspath_prepend(tmp_path)
    store.put("config/greeting", "Hej")
    for _ in range(2):
        views, tasks, pool, _ = (
            runpy.run_path(str(tmp_path / f"{name}.py")) for name in ("views", "tasks", "pool", "cell")
        )
        views["greet"](None)
        tasks["build_report"]("daily")
        store.queue("reports").put("weekly")
        tasks["build_next_report"]()
        assert pool["read"]("config/greeting") == "Hej"
    assert import_module("reports").build.call_count == 6


def test_the_replicated_application(monkeypatch, tmp_path, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PEERS", f"a=127.0.0.1:{free_port()}")
    main = runpy.run_path(str(ROOT / "examples" / "replicated" / "orders.py"))["main"]
    printed = []

    def has_printed(start):
        printed.extend(capsys.readouterr().out.splitlines())
        return all(any(line.startswith(word) for line in printed[start:]) for word in ("order", "total"))

    async def serve():
        start, running = len(printed), asyncio.create_task(main("a"))
        await asyncio.to_thread(wait_until, lambda: has_printed(start))
        running.cancel()
        with suppress(asyncio.CancelledError):
            await running
        has_printed(start)

    for _ in range(2):
        asyncio.run(serve())
    assert printed.count("order 1") == 1
