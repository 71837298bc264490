"""Peer connections over TLS with client certificates: between two of our members, and with a real etcd."""

import ssl
import time
from pathlib import Path

import pytest

from kvorum.base import limits
from kvorum.raft.types import MSG_HEARTBEAT, MSG_HEARTBEAT_RESP, MSG_SNAP, MSG_VOTE, MSG_VOTE_RESP, Message
from tests.cluster.peer.fake_member import FakeMember, Pieces
from tests.cluster.peer.test_etcd import PATIENT, beside
from tests.cluster.peer.test_snapshots import SNAPSHOT, database
from tests.cluster.peer.test_transport import A, B, Run, append, run
from tests.support.certificates import Authority
from tests.support.process import etcd

pytestmark = pytest.mark.long

__all__ = ["run"]

type Contexts = tuple[ssl.SSLContext, ssl.SSLContext]
type Files = tuple[Path, Path, Path]


@pytest.fixture(scope="module")
def certificate(tmp_path_factory: pytest.TempPathFactory) -> Files:
    """Create key, certificate and authority of a member on loopback."""
    authority = Authority(tmp_path_factory.mktemp("tls"))
    pair = authority.issue("member")
    return pair.key, pair.cert, authority.path


@pytest.fixture
def tls(certificate: Files) -> Contexts:
    """Return the contexts for incoming and for outgoing connections."""
    key, cert, authority = certificate
    serving = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=str(authority))
    serving.verify_mode = ssl.CERT_REQUIRED
    dialling = ssl.create_default_context(cafile=str(authority))
    for context in (serving, dialling):
        context.load_cert_chain(cert, key)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the certificates have no key identifiers
    return serving, dialling


def test_two_members_over_tls(run: Run, tls: Contexts) -> None:
    async def talk() -> None:
        url = "https://127.0.0.1:0"
        async with FakeMember(A, url=url, tls=tls) as a, FakeMember(B, url=url, tls=tls) as b:
            a.transport.add_peer(B, [b.url])
            b.transport.add_peer(A, [a.url])
            await a.until(lambda: len(a.logged("established TCP streaming")) >= 4)
            said = [append(0, 3, 1_000_000), *(append(3 + index) for index in range(100))]
            a.transport.send(said)
            await b.until(lambda: len(b.received) == len(said))
            assert b.received == said
            a.outgoing = Pieces(SNAPSHOT, database(2_000_000))
            a.transport.send([Message(MSG_SNAP, to=B, from_=A, term=4)])
            await a.until(lambda: a.snapshots == [(B, True)])

    run(talk())


def test_a_handshake_may_take_longer_than_a_stream_may_be_silent(run, tls, monkeypatch):
    """Otherwise a peer with too little CPU time would spend all of it on handshakes that are abandoned."""
    monkeypatch.setattr(limits, "TLS_HANDSHAKE_SECONDS", 600)
    delays = [limits.PEER_READ_SECONDS + 0.1]
    tls[0].sni_callback = lambda *_: time.sleep(delays.pop() if delays else 0)

    async def talk():
        url = "https://127.0.0.1:0"
        async with FakeMember(A, url=url, tls=tls) as a, FakeMember(B, url=url, tls=tls) as b:
            a.transport.add_peer(B, [b.url])
            b.transport.add_peer(A, [a.url])
            await a.until(lambda: len(a.logged("established TCP streaming")) >= 4)
            assert not a.logged("failed to dial")

    run(talk())


def test_a_peer_without_a_certificate_is_refused(run: Run, tls: Contexts, certificate: Files) -> None:
    async def talk() -> None:
        nameless = ssl.create_default_context(cafile=str(certificate[2]))
        nameless.verify_flags &= ~ssl.VERIFY_X509_STRICT
        url = "https://127.0.0.1:0"
        async with FakeMember(A, url=url, tls=tls) as a, FakeMember(B, url=url, tls=(tls[0], nameless)) as b:
            a.transport.add_peer(B, [b.url])
            b.transport.add_peer(A, [a.url])
            await a.until(
                lambda: len(a.logged("established TCP streaming")) == 2
            )  # the streams that a has opened
            await b.until(lambda: bool(b.logged("failed to dial")))
            assert len(b.logged("stream-reader-type")) == len(b.logged("started stream reader"))

    run(talk())


def test_beside_etcd_over_tls(run: Run, tls: Contexts, certificate: Files, tmp_path: Path) -> None:
    key, cert, authority = certificate
    flags = (*PATIENT, f"--peer-cert-file={cert}", f"--peer-key-file={key}",
             f"--peer-trusted-ca-file={authority}", "--peer-client-cert-auth")  # fmt: skip

    async def talk() -> None:
        async with beside(tmp_path, flags, etcd(), tls=tls) as (other, _):
            other.say(MSG_VOTE, term=2, log_term=1, index=2)
            assert not (await other.hear(MSG_VOTE_RESP)).reject
            other.say(MSG_HEARTBEAT, term=2, commit=2)
            await other.hear(MSG_HEARTBEAT_RESP)

    run(talk())
