"""No record of TLS 1.2 begins another handshake, or keeps its session in the server's full cache."""

import hmac
import os
import ssl
import struct
from collections.abc import Callable
from contextlib import nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Final

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from kvorum.net.tls.channel import Channel
from kvorum.net.tls.contexts import server_context
from kvorum.net.tls.go_error_texts import explain
from kvorum.net.tls.info import TlsInfo
from tests.support.certificates import Authority

HANDSHAKE: Final = 22
DATA: Final = 23
MAX_CACHED_SESSIONS: Final = 8
"""The real limit would need hundreds of handshakes for each test."""
Encrypt = Callable[[int, bytes], bytes]
"""Returns the client's first record after its handshake, from a type and the content."""


def connect(context: ssl.SSLContext, channel: Channel) -> Encrypt:
    """Make a handshake."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(incoming, outgoing, server_hostname="localhost")
    from_server, is_done = b"", False
    while not is_done:
        with suppress(ssl.SSLWantReadError):
            client.do_handshake()
        is_done = channel.handshake(outgoing.read())
        from_server += (output := channel.take_output())
        incoming.write(output)
    return partial(seal, derive_keys(context, from_server), 1)


def derive_keys(context: ssl.SSLContext, from_server: bytes) -> bytes:
    """Return the keys of the client's last session, as RFC 5246 derives them in section 6.3."""
    client_random, secret = map(bytes.fromhex, Path(context.keylog_filename).read_text().split()[-2:])
    seed = chain = b"key expansion" + from_server[11:43] + client_random
    keys = b""
    for _ in range(2):
        chain = hmac.digest(secret, chain, "sha256")
        keys += hmac.digest(secret, chain + seed, "sha256")
    return keys


def seal(keys: bytes, number: int, kind: int, content: bytes) -> bytes:
    """Return an encrypted record of the client. The last one of the handshake has the number 0."""
    nonce, covered = os.urandom(8), struct.pack(">QBHH", number, kind, 0x303, len(content))
    body = nonce + AESGCM(keys[:16]).encrypt(keys[32:36] + nonce, content, covered)
    return struct.pack(">BHH", kind, 0x303, len(body)) + body


def half_a_hello(encrypt: Encrypt) -> bytes:
    return encrypt(HANDSHAKE, b"\x01\x00\x00\x50")


def many_hellos(encrypt: Encrypt) -> bytes:
    return encrypt(HANDSHAKE, b"\x01\x00\x00\x00" * 4096)


def the_start_of_many_hellos(encrypt: Encrypt) -> bytes:
    return many_hellos(encrypt)[:100]


def without_its_last_zero(encrypt: Encrypt) -> bytes:
    while (record := encrypt(DATA, b"G"))[-1]:
        pass
    return record[:-1]


@pytest.fixture
def contexts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """The contexts of a server, and of a client of TLS 1.2 without tickets."""
    monkeypatch.setattr("kvorum.net.tls.channel.MAX_CACHED_SESSIONS", MAX_CACHED_SESSIONS)
    authority = Authority(tmp_path)
    pair = authority.issue("server")
    server = server_context(TlsInfo(cert_file=str(pair.cert), key_file=str(pair.key)))
    client = authority.context()
    client.maximum_version = ssl.TLSVersion.TLSv1_2
    client.options |= ssl.OP_NO_TICKET
    client.set_ciphers("ECDHE-ECDSA-AES128-GCM-SHA256")
    client.keylog_filename = str(tmp_path / "keys")
    return server, client


def test_a_session_leaves_the_cache(contexts: tuple[ssl.SSLContext, ssl.SSLContext]) -> None:
    server, client = contexts
    channels = [Channel(server, server_side=True) for _ in range(MAX_CACHED_SESSIONS + 5)]
    for channel in channels:
        channel.add(without_its_last_zero(connect(client, channel)))
        assert channel.decrypt() == b""
        channel.leave_cache()
    assert server.session_stats()["number"] == MAX_CACHED_SESSIONS


@pytest.mark.parametrize("last_record", [half_a_hello, many_hellos, the_start_of_many_hellos])
@pytest.mark.long
def test_a_renegotiation_ends_the_session_without_an_answer(
    contexts: tuple[ssl.SSLContext, ssl.SSLContext], last_record: Callable[[Encrypt], bytes]
) -> None:
    """OpenSSL would answer each hello with an alert: 20 ms and 127 kB for a record that is full of them."""
    server, client = contexts
    channels = [Channel(server, server_side=True) for _ in range(MAX_CACHED_SESSIONS + 5)]
    for channel in channels:
        channel.add(last_record(connect(client, channel)))
        with pytest.raises(ssl.SSLError) as raised:
            channel.decrypt()
        assert explain(raised.value, server_side=True) == "tls: no renegotiation"
        assert not channel.take_output()
        channel.leave_cache()
    assert server.session_stats()["number"] == MAX_CACHED_SESSIONS


@pytest.mark.parametrize(
    "hellos",
    [b"\x01\x00\x01\x00", *(b"\x01\x00\x00\x00" * count for count in (0, 1, 116, 3900))],
    ids=["a part", "none", "1", "116", "3900"],
)
def test_the_last_record_of_a_handshake_cannot_begin_more(
    contexts: tuple[ssl.SSLContext, ssl.SSLContext], hellos: bytes
) -> None:
    """OpenSSL would keep these hellos, and answer them in the event loop when the first data arrives."""
    server, context = contexts
    channel, client = (
        Channel(server, server_side=True),
        Channel(context, server_side=False, server_name="localhost"),
    )
    client.handshake(b"")
    channel.handshake(client.take_output())
    client.handshake(from_server := channel.take_output())
    flight, keys = client.take_output(), derive_keys(context, from_server)
    nonce, covered = keys[32:36] + flight[-40:-32], struct.pack(">QBHH", 0, HANDSHAKE, 0x303, 16)
    finished = AESGCM(keys[:16]).decrypt(nonce, flight[-32:], covered)
    last = seal(keys, 0, HANDSHAKE, finished + hellos)
    assert not channel.handshake(flight[:-45])
    with pytest.raises(ssl.SSLError) if hellos else nullcontext():
        assert channel.handshake(last)


def test_an_unfinished_handshake_is_not_continued(contexts: tuple[ssl.SSLContext, ssl.SSLContext]) -> None:
    """The event loop would read the client's certificates, which can take seconds."""
    server, client = contexts
    channels = [Channel(server, server_side=True) for _ in range(MAX_CACHED_SESSIONS + 1)]
    for channel in channels:
        connect(client, channel)
    unfinished = Channel(server, server_side=True)
    assert not unfinished.handshake(b"\x16\x03\x03\x00\x40")
    unfinished.leave_cache()
    assert not unfinished.take_output(), "OpenSSL has read the record, and answers with an alert"
