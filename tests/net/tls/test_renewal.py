"""Certificates, keys, authorities and revocation lists that are replaced on disk apply to new connections."""

import asyncio
import contextlib
import os
import re
import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from urllib.request import urlopen

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from kvorum import client
from kvorum.net.tls.info import TlsError
from kvorum.runtime.system.changing_files import FileSource
from tests.support import process
from tests.support.certificates import Authority, Pair
from tests.support.client import Client
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path / "keys")


@pytest.fixture
def client_pair(authority: Authority) -> Pair:
    return authority.issue("client")


@pytest.fixture
def server(authority: Authority) -> Pair:
    return authority.issue("server")


@pytest.fixture
def revoked(authority: Authority) -> Path:
    return authority.revoke([], Encoding.DER, "revoked")


@pytest.fixture
def member(authority: Authority, server: Pair, revoked: Path, tmp_path: Path) -> Iterator[Member]:
    flags = [
        f"--cert-file={server.cert}",
        f"--key-file={server.key}",
        f"--trusted-ca-file={authority.path}",
        "--client-cert-auth",
        f"--client-crl-file={revoked}",
    ]
    with Member(process.kvorum(), tmp_path / "data", flags=flags, client_scheme="https") as member:
        yield member


def shown(member: Member, context: ssl.SSLContext) -> int | None:
    """Return the serial number of the server's certificate for a new connection, or None if it is refused."""
    raw = socket.create_connection(("127.0.0.1", member.client_port), 20)
    try:
        with context.wrap_socket(raw, server_hostname="localhost") as connection:
            der = connection.getpeercert(binary_form=True)
            connection.sendall(b"GET /version HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            if not connection.recv(100).startswith(b"HTTP/1.1 200"):
                return None
    except OSError:
        return None
    assert der is not None
    return x509.load_der_x509_certificate(der).serial_number


def test_renewed_under_load(member: Member, authority: Authority, client_pair: Pair, server: Pair) -> None:
    """During ten renewals, no client is refused, and each new certificate is soon in use.

    The two files are replaced one after the other, so at some moments they do not match.
    """
    context = authority.context(client_pair)
    stop = threading.Event()
    refused: list[object] = []
    served = [0]

    def come_and_go() -> None:
        while not stop.is_set():
            served[0] += 1
            stop.wait(0.01)
            if shown(member, context) is None:
                refused.append(served[0])

    threads = [threading.Thread(target=come_and_go) for _ in range(2)]
    with Client(member.endpoint, credentials=authority.credentials(client_pair)) as staying:
        for thread in threads:
            thread.start()
        try:
            for number in range(2):
                renewed = authority.issue("server")
                serial = renewed.certificate.serial_number
                wait_until(lambda: shown(member, context) == serial, "the new certificate")  # noqa: B023
                staying.put(b"n", b"%d" % number)
        finally:
            stop.set()
            for thread in threads:
                thread.join()
    assert not refused
    assert served[0] > 4


def test_a_half_done_renewal(member: Member, authority: Authority, client_pair: Pair, server: Pair) -> None:
    """If the key does not match or a file is missing, the previous certificate stays in use."""
    context = authority.context(client_pair)
    before = server.certificate.serial_number
    key = server.key.read_bytes()
    server.key.write_bytes(authority.issue("other").key.read_bytes())
    wait_until(
        lambda: shown(member, context) == before and "failed to create peer certificate" in member.log_tail(),
        "a word about it",
    )
    assert "private key does not match public key" in member.log_tail()
    os.unlink(server.cert)
    wait_until(
        lambda: shown(member, context) == before and "no such file or directory" in member.log_tail(),
        "another word",
    )
    server.key.write_bytes(key)
    renewed = authority.issue("server").certificate.serial_number
    wait_until(lambda: shown(member, context) == renewed, "the new certificate")


def watching(member, context):
    """Return a connection on which a watch of the key ``a`` has been created."""
    raw = socket.create_connection(("127.0.0.1", member.client_port), 60)
    connection = context.wrap_socket(raw, server_hostname="localhost")
    body = b'{"create_request": {"key": "YQ=="}}'
    connection.sendall(
        b"POST /v3/watch HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)
    )
    received = b""
    while b"created" not in received:
        received += connection.recv(1000) or pytest.fail(f"no watch: {received}")
    return connection


def test_revoked_while_it_runs(
    member: Member, authority: Authority, client_pair: Pair, revoked: Path
) -> None:
    context = authority.context(client_pair)
    assert shown(member, context) is not None
    with (
        watching(member, context) as revoked_watch,
        watching(member, authority.context(authority.issue("kept"))) as kept_watch,
    ):
        authority.revoke([client_pair], Encoding.PEM, "revoked")
        with suppress(ConnectionError, ssl.SSLError):
            while revoked_watch.recv(1000):  # until the member closes the connection
                pass
        with Client(member.endpoint, credentials=authority.credentials(authority.issue("writer"))) as writer:
            writer.put(b"a", b"b")
        received = b""
        while b"events" not in received:
            received += kept_watch.recv(1000) or pytest.fail("another client's connection was closed")
    wait_until(lambda: shown(member, context) is None, "a refusal")
    member.wait_log(f"transport: certificate serial {client_pair.serial_hex} revoked")
    revoked.write_bytes(b"not a list")
    other = authority.context(authority.issue("another"))

    def keeps_the_old_list(cause: str) -> bool:
        assert (shown(member, context), shown(member, other) is None) == (None, False)
        return cause in member.log_tail()

    wait_until(lambda: keeps_the_old_list(f"{revoked}: x509: malformed crl"), "a warning")
    os.unlink(revoked)
    wait_until(lambda: keeps_the_old_list("no such file"), "a warning")
    authority.revoke([], Encoding.DER, "revoked")
    wait_until(lambda: shown(member, context) is not None, "an answer")


def test_another_authority(member: Member, authority: Authority, client_pair: Pair, tmp_path: Path) -> None:
    other = Authority(tmp_path / "other", "other")
    newcomer = authority.context(other.issue("newcomer"))
    assert shown(member, newcomer) is None
    authority.path.write_bytes(other.path.read_bytes())
    wait_until(lambda: shown(member, newcomer) is not None, "the new authority's client is let in")


def test_damaged_files_are_problems_and_the_old_ones_stay_in_use(
    member: Member, authority: Authority, client_pair: Pair, revoked: Path, tmp_path: Path
) -> None:
    context = authority.context(client_pair)
    whole = {path: path.read_bytes() for path in (authority.path, revoked)}

    def problems() -> set[str]:
        with urlopen(f"{member.url}/metrics", context=context) as response:
            text = response.read().decode()
        return set(re.findall(r'^kvorum_problem\{.*"(tls-files|revocation-list)".* 1$', text, re.MULTILINE))

    authority.path.write_bytes(Authority(tmp_path / "new").path.read_bytes() + whole[authority.path][:200])
    revoked.write_bytes(b"")
    wait_until(lambda: len(problems()) == 2, "both problems")
    member.wait_log(f"{authority.path}: the file is truncated")
    for path, data in whole.items():
        path.write_bytes(data)
    wait_until(lambda: not problems(), "their end")


def test_a_client_with_renewed_certificates(member: Member, authority: Authority, client_pair: Pair) -> None:
    tls = client.Tls(str(authority.path), str(client_pair.cert), str(client_pair.key))
    with client.Client(member.url, tls=tls) as etcd:
        etcd.put("a", "before")
        authority.revoke([client_pair], Encoding.PEM, "revoked")
        authority.issue("client")
        member.restart()
        etcd.put("a", "after")


class TestSource:
    """Files are checked in a thread, at most once a second. New connections wait for a check that is due."""

    def test_files_are_checked_once_a_second(self, tmp_path: Path) -> None:
        path = tmp_path / "file"
        path.write_text("1")
        made: list[str] = []
        problems: list[str] = []

        def load() -> str:
            text = path.read_text()
            made.append(text)
            if not text:
                raise TlsError("empty")
            return text

        async def run() -> None:
            source = FileSource((str(path), ""), load, lambda error: problems.append(str(error)))
            assert await asyncio.gather(*(source.fresh() for _ in range(10))) == ["1"] * 10
            path.write_text("22")
            assert await source.fresh() == "1"
            source._looked_at = float("-inf")
            assert await asyncio.gather(*(source.fresh() for _ in range(10))) == ["22"] * 10
            assert made == ["1", "22"]
            path.write_text("")
            for _ in range(3):
                source._looked_at = float("-inf")
                assert await source.fresh() == "22"
            assert problems == ["empty"]
            path.write_text("333")
            source._looked_at = float("-inf")
            assert await source.fresh() == "333"
            made.clear()
            path.chmod(0o600)  # it may not have been readable before
            source._looked_at = float("-inf")
            await source.fresh()
            assert made == ["333"]

        asyncio.run(run())

    def test_an_error_at_the_start_is_raised(self) -> None:
        def load() -> str:
            raise TlsError("no")

        with pytest.raises(TlsError):
            FileSource((), load, lambda error: None)

    def test_a_cancelled_wait_does_not_stop_the_check(self, tmp_path: Path) -> None:
        """A check continues when the task that started it is cancelled."""
        path = tmp_path / "file"
        path.write_text("1")

        async def run() -> None:
            source = FileSource((str(path),), path.read_text, lambda error: None)
            path.write_text("2")
            waiting = asyncio.get_running_loop().create_task(source.fresh())
            await asyncio.sleep(0)
            waiting.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await waiting
            assert await source.fresh() == "2"

        asyncio.run(run())

    def test_a_file_system_that_hangs(self, tmp_path: Path) -> None:
        """The previous value is used until the check returns."""
        path = tmp_path / "file"
        path.write_text("1")
        answered = threading.Event()

        def load() -> str:
            text = path.read_text()
            assert text == "1" or answered.wait(20)
            return text

        async def run() -> None:
            source = FileSource((str(path),), load, lambda error: None)
            path.write_text("22")
            assert await source.fresh() == "1"
            assert not source.is_due
            answered.set()
            assert source._checking is not None
            await source._checking
            assert await source.fresh() == "22"

        asyncio.run(run())


def test_revoked_during_a_half_done_renewal(
    member: Member, authority: Authority, client_pair: Pair, server: Pair
) -> None:
    context = authority.context(client_pair)
    server.key.write_bytes(authority.issue("other").key.read_bytes())
    authority.revoke([client_pair], Encoding.PEM, "revoked")
    wait_until(lambda: shown(member, context) is None, "a refusal")
    member.wait_log(f"transport: certificate serial {client_pair.serial_hex} revoked")
