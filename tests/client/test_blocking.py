"""The blocking client is what the script writes from the one for asyncio."""

import inspect
import subprocess
import sys
import threading
import time
from typing import Any, get_args, get_origin

import pytest

import kvorum.client
from kvorum.client import AsyncClient, Client, Instance
from tests.support.process import Member

pytestmark = pytest.mark.long


def test_the_blocking_client_is_up_to_date() -> None:
    done = subprocess.run(
        [sys.executable, "scripts/blocking_client.py", "--check"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr


def test_recipes_have_a_blocking_form(client: Client) -> None:
    """Those that no other test uses in this form."""
    with client.semaphore("blocking", 1) as semaphore:
        assert not semaphore.acquire(wait_seconds=0)
    barrier = client.barrier("blocking")
    assert barrier.hold()
    threading.Timer(0.05, barrier.release).start()
    assert barrier.wait(wait_seconds=30)
    service = client.registry("blocking")
    with service.follow() as followed, service.register("10.0.0.1:80", {"zone": "a"}):
        for instances in followed:
            if instances:
                break
        assert followed.list() == service.instances() == (Instance("10.0.0.1:80", {"zone": "a"}),)


def test_annotations_can_name_whatever_a_method_returns() -> None:
    """``def work(lock: Lock)`` needs the class of what ``Client.lock`` returns."""
    found: list[type] = [Client, AsyncClient]
    for each in found:
        assert getattr(kvorum.client, each.__name__) is each
        names = vars(sys.modules[each.__module__])
        for name, member in inspect.getmembers(each):
            method = member.fget if isinstance(member, property) else member
            if inspect.isfunction(method) and (name.startswith("__") or not name.startswith("_")):
                returned = inspect.get_annotations(method).get("return")
                found += [kind for kind in classes(returned, names) if kind not in found]
    assert kvorum.client.AsyncWatch in found
    assert kvorum.client.Job in found


def classes(annotation: Any, names: dict[str, Any]) -> list[type]:
    """Return the client's classes in an annotation."""
    if isinstance(annotation, str):
        annotation = eval(annotation, names)
    if isinstance(annotation, type) and annotation.__module__.startswith("kvorum.client."):
        return [annotation]
    parts = [get_origin(annotation), *get_args(annotation)] if get_args(annotation) else []
    return [kind for part in parts for kind in classes(part, names)]


def test_a_lease_that_cannot_be_revoked_does_not_replace_the_exception_of_its_block(member: Member) -> None:
    def work() -> None:
        with Client(member.endpoint) as client, client.lease(10):
            client.close()
            sys.exit()

    with pytest.raises(SystemExit):
        work()


def test_a_watch_can_begin_after_the_revision_of_another_one(client: Client) -> None:
    revisions = [client.put("checkpoint", str(number)).revision for number in range(50)]
    with client.watch("checkpoint", start_revision=revisions[0]) as events:
        for revision in revisions:
            assert next(events).revision == revision == events.revision


def test_the_first_batch_of_a_watch_without_a_block_waits(client: Client) -> None:
    watch, began = client.watch("first batch"), time.monotonic()
    assert not watch.batch(wait_seconds=0.3)
    assert time.monotonic() - began > 0.25
    watch.close()
