"""The programs in the Python guide, its reference and the concept pages print what their comments say."""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvorum.client import Client, Tls, prefix
from kvorum.embed import Member
from tests.support import peers, process
from tests.support.certificates import Authority
from tests.support.process import clean_environment
from tests.support.waiting import wait_until
from tests.system.docs.pages import Block, blocks, page

pytestmark = pytest.mark.long

PAGES = (
    "docs/using/python.md",
    "docs/reference/python.md",
    "docs/concepts/guarantees.md",
    "docs/concepts/watches.md",
)
FILES = dict(re.findall(r"^<!-- (\w+\.\w+) -->\n```\w+\n(.*?)^```$", page(PAGES[0]), re.M | re.S))
"""The blocks that need a cluster with TLS and authentication, by the names in the comments above them."""
PROGRAMS = [
    block
    for name in PAGES
    for block in blocks(page(name))
    if block.language == "python" and block.text not in FILES.values()
]
EMPTY_THE_STORE = """
from kvorum.client import EVERYTHING, Client

with Client("localhost:2379") as etcd:
    etcd.delete(EVERYTHING)
"""
WAIT_SECONDS = 120.0


def promised(program: Block) -> str:
    """Return the comments after calls of ``print``, and those on the lines below them."""
    lines = re.findall(r"(?:print\(.*\)  |^ +)# (.*)", program.text, re.MULTILINE)
    return "".join(f"{line}\n" for line in lines)


def run(text: str, directory: Path, variables: dict[str, str]) -> tuple[str, str]:
    """Run a program. Return what it printed to stderr and to stdout."""
    done = subprocess.run(
        [sys.executable, "-c", text],
        cwd=directory,
        env=clean_environment(variables),
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stderr, done.stdout


def test_programs_print_what_their_comments_say(kvorum: process.Member, tmp_path: Path) -> None:
    """One process runs them all, because starting it costs more than they do.

    Each program has its own namespace, and begins with an empty store.
    """
    assert len(PROGRAMS) >= 10
    assert all("localhost:2379" in program.text for program in PROGRAMS)
    texts = [text for program in PROGRAMS for text in (EMPTY_THE_STORE, program.text)]
    script = "".join(f"exec({text!r}, {{}})\n" for text in texts).replace("localhost:2379", kvorum.endpoint)
    assert run(script, tmp_path, {}) == ("", "".join(map(promised, PROGRAMS)))


@pytest.fixture
def secured(tmp_path: Path) -> Iterator[tuple[Member, Client]]:
    """A member on which ``app`` may use only ``/app/``, and a client of root.

    The files that the page names are in ``tmp_path``.
    """
    authority = Authority(tmp_path / "certificates")
    own, root, app = (authority.issue(name) for name in ("member", "root", "app"))
    for name, path in {"ca.crt": authority.path, "app.crt": app.cert, "app.key": app.key}.items():
        (tmp_path / name).symlink_to(path)
    with (
        Member(
            listen_client_urls=f"https://127.0.0.1:{process.free_port()}",
            cert_file=str(own.cert),
            key_file=str(own.key),
            trusted_ca_file=str(authority.path),
            client_cert_auth=True,
        ) as started,
        Client(
            started.endpoint,
            tls=Tls(str(authority.path), str(root.cert), str(root.key)),
            timeout=WAIT_SECONDS,
        ) as etcd,
    ):
        for user in ("root", "app"):
            etcd.users.add(user, None)
            etcd.roles.add(user)
            etcd.users.grant(user, user)
        etcd.roles.grant("app", prefix("/app/"))
        etcd.users.enable_auth()
        yield started, etcd


def files_for(member: Member) -> dict[str, str]:
    return {name: re.sub(r"https://host\d:2379", member.endpoint, text) for name, text in FILES.items()}


def test_the_service_with_tls_and_authentication(secured: tuple[Member, Client], tmp_path: Path) -> None:
    """The first program writes the greeting, and the service reports it. Both are the user ``app``."""
    member, etcd = secured
    here = files_for(member)
    assert here.keys() == {"tls.py", "app.env", "service.py", "worker.py", "lifespan.py"}
    assert not any("://host" in text for text in here.values())
    assert etcd.users.is_auth_enabled()
    assert run(here["tls.py"], tmp_path, {}) == ("", "Hej\n")

    variables = dict(line.split("=") for line in here["app.env"].splitlines())
    command = [sys.executable, "-c", here["service.py"], "web1:8080"]
    with (
        etcd.watch("/app/report") as reports,
        subprocess.Popen(command, cwd=tmp_path, env=clean_environment(variables)) as service,
    ):
        try:
            assert reports.batch(wait_seconds=WAIT_SECONDS)[0].value == b"Hej from web1:8080"
            assert [found.address for found in etcd.registry("/app/instances").instances()] == ["web1:8080"]
            service.terminate()
            assert service.wait(WAIT_SECONDS) == 0
        finally:
            service.kill()
    assert [found.name for found in etcd.range(prefix("/app/"))] == ["/app/config/greeting", "/app/report"]


def test_the_worker_survives_a_bad_job_a_compaction_and_a_restart(
    secured: tuple[Member, Client], tmp_path: Path
) -> None:
    member, etcd = secured
    here = files_for(member)
    variables = dict(line.split("=") for line in here["app.env"].splitlines())
    command = [sys.executable, "-c", here["worker.py"], "worker-1"]
    bookings, seats = etcd.queue("/app/bookings"), []
    with (
        etcd.on_change(prefix("/app/seats/"), seats.append, current=True),
        subprocess.Popen(command, cwd=tmp_path, env=clean_environment(variables)) as worker,
    ):
        try:
            with etcd.lock("/app/locks/seats", value="pause") as lock:
                bookings.put("not JSON")
                bookings.put('{"guest": "ada"}')
                wait_until(
                    lambda: [kv.text for kv in lock.contenders()] == ["pause", "worker-1"], "the worker"
                )
            wait_until(lambda: bool(seats) and bookings.size() == 1, "the first booking")
            etcd.compact(etcd.put("other", "").revision)
            member.restart()
            bookings.put('{"guest": "bob"}')
            wait_until(lambda: seats[-1].value == b"bob", "the second booking")
        finally:
            worker.kill()
    assert [seat.text for seat in etcd.range(prefix("/app/seats/")) if seat.lease] == ["ada", "bob"]


@pytest.mark.slow
def test_the_asyncio_worker_runs_in_the_lifespan_of_fastapi(secured, tmp_path):
    member, etcd = secured
    here = files_for(member)
    variables = dict(line.split("=") for line in here["app.env"].splitlines())
    serve = "import fastapi, uvicorn\nuvicorn.run(fastapi.FastAPI(lifespan=lifespan), uds='socket')"
    etcd.queue("/app/mails").put("ada")
    with subprocess.Popen(
        [sys.executable, "-c", here["lifespan.py"] + serve],
        cwd=tmp_path,
        env=peers.with_frameworks(clean_environment(variables)),
        stderr=subprocess.PIPE,
        text=True,
    ) as server:
        try:
            wait_until(lambda: etcd.get("/app/sent/ada") and (tmp_path / "socket").exists(), "the job")
            server.terminate()
            assert "Application shutdown complete" in server.communicate(timeout=WAIT_SECONDS)[1]
        finally:
            server.kill()
    assert etcd.queue("/app/mails").size() == 0
