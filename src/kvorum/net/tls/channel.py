"""One TLS session without a socket: encrypted bytes on one side, plain bytes on the other.

OpenSSL works on two buffers in memory, not on the connection. This has three advantages over asyncio's TLS: a
client whose handshake is refused receives the alert, a silent connection needs no OpenSSL state, and both
event loops behave the same. Wire format: RFC 8446, RFC 5246.
"""

import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, cast, final

from kvorum.base import limits
from kvorum.base.subclasses import mypyc_attr

MAX_TLS_RECORDS_WITHOUT_DATA: Final = 16
"""Among 1,000 records. They take 1 ms. Clients send one after millions of records (Go: 16 in a row)."""

RECORD_BYTES: Final = 16 * 1024
"""The largest plain content of a record (RFC 8446 section 5.1). One read returns at most this much."""
_HEADER_BYTES: Final = 5
"""A record's type and version, then the length of the rest in two bytes."""
_ALERT: Final = 21
"""The type of the record that ends a session of TLS 1.2."""
_HANDSHAKE: Final = 22
"""The type of a handshake's records. TLS 1.3 hides it, so after the handshake it is a renegotiation."""
_CHANGE_CIPHER_SPEC: Final = 20
"""The type of the record after which a handshake of TLS 1.2 has only one more message, Finished."""
_FINISHED_BYTES: Final = 512
"""The largest record for that message; with the longest padding it has 341 bytes. OpenSSL would keep further
messages of the record, and handle them later as renegotiations."""
_BROKEN_RECORD: Final = b"\x17\x03\x03\x00\x40" + bytes(0x40)
"""A record of data that cannot be decrypted."""

_RECORDS_PER_CALL: Final = 64
"""Records that are decrypted at once. A read has 16 full ones, or 11,000 with one byte, which take 20 ms."""
_COUNTED_RECORDS: Final = 1000
MAX_CACHED_SESSIONS = 256  # not final: tests change it
"""Ended sessions of TLS 1.2 that a listener keeps, of up to 155 KiB each. OpenSSL would keep 20,480."""


@mypyc_attr(native_class=False)
class _TooManyRecordsError(ssl.SSLError):
    """The peer sends too many records without data."""

    reason = "TOO_MANY_NON_ADVANCING_RECORDS"


@mypyc_attr(native_class=False)
class _RenegotiationError(ssl.SSLError):
    """The peer begins another handshake. OpenSSL would refuse each of 4,096 in one record, and continue."""

    reason = "NO_RENEGOTIATION"


@mypyc_attr(native_class=False)
class TooLargeHandshakeError(ssl.SSLError):
    """The peer sends too much before the end of its handshake, for example too many certificates."""

    reason = "EXCESSIVE_MESSAGE_SIZE"


@final
class Channel:
    """A session. Call `handshake` until it is complete, then `add`, `decrypt` and `encrypt`.

    After each call, also one that raised an error, `take_output` may return bytes for the peer. After an
    error they are the alert.

    OpenSSL gets one record at a time, because it handles all that it has in one call. It would accept a
    thousand certificates, or 10,000 changes of the keys in one read of the connection. Each takes longer than
    all other clients should wait. So a session ends if the client's handshake is too large, or if too many
    records contain no data. A server may send more: Go's servers name all authorities that they trust.
    """

    __slots__ = (
        "_at", "_feed", "_handshake_bytes", "_has_changed_cipher", "_is_established", "_missing", "_outgoing",
        "_read", "_received", "_take", "_useful", "_useless", "_write", "context", "ended", "has_more",
        "may_have_output", "session",
    )  # fmt: skip

    def __init__(self, context: ssl.SSLContext, *, server_side: bool, server_name: str | None = None) -> None:
        self.context: Final = context
        """It has the cache of sessions. The session itself may get another (``trust/verification.py``)."""
        incoming = ssl.MemoryBIO()
        self._outgoing: Final = ssl.MemoryBIO()
        self.session: Final = context.wrap_bio(
            incoming, self._outgoing, server_side=server_side, server_hostname=server_name
        )
        inner = cast("Any", self.session)._sslobj  # the session's own methods only call these, interpreted
        self._read: Final[Callable[[int], bytes]] = inner.read
        self._write: Final[Callable[[bytes | bytearray | memoryview], int]] = inner.write
        self._feed: Final[Callable[[bytes], object]] = incoming.write
        self._take: Final[Callable[[], bytes]] = self._outgoing.read
        self._received = b""
        """Received bytes. OpenSSL has those before ``_at``."""
        self._at = 0
        self._missing = 0
        """The number of bytes that complete the record at ``_at``; 0 before its header."""
        self._handshake_bytes = 0
        self._has_changed_cipher = False
        self._is_established = False
        self._useful = self._useless = 0
        """The latest records with data, and those without."""
        self.ended = False
        """Whether the peer has announced that it sends no more (close_notify)."""
        self.has_more = False
        """Whether `decrypt` has left records for the next call."""
        self.may_have_output = False
        """Whether the last `decrypt` has met a record without data, to which OpenSSL may have responded."""

    def handshake(self, data: bytes) -> bool:
        """Continue the handshake. Returns True when it is complete. Raises ssl.SSLError if it fails.

        A client begins with a call without data.
        """
        self.add(data)
        while True:
            is_start = not self._missing
            piece = self._next_piece()
            if piece and is_start:
                self._check_handshake_record(piece[0], len(piece) + self._missing)
            self._feed(piece)
            self._handshake_bytes += len(piece)
            if self._handshake_bytes > limits.TLS_HANDSHAKE_BYTES and self.session.server_side:
                raise TooLargeHandshakeError
            try:
                self.session.do_handshake()
            except ssl.SSLWantReadError:
                if not piece:
                    return False
            else:
                self._is_established = True
                self._check_rest_of_record()
                return True

    def _check_handshake_record(self, kind: int, size: int) -> None:
        """Raise ssl.SSLError if a record has space for more than the end of a handshake of TLS 1.2."""
        if self._has_changed_cipher and size > _FINISHED_BYTES:
            cipher = self.session.cipher()  # the session has no version yet
            if cipher is not None and cipher[1] != "TLSv1.3":
                raise _RenegotiationError
        self._has_changed_cipher |= kind == _CHANGE_CIPHER_SPEC

    def _check_rest_of_record(self) -> None:
        """Raise ssl.SSLError if the record that has ended a handshake of TLS 1.2 also begins another one."""
        if self.session.version() != "TLSv1.3":
            written = self._outgoing.pending
            with suppress(ssl.SSLWantReadError):
                self.session.read(1)  # OpenSSL has no further record, and answers each hello with an alert
            # A session has no version while OpenSSL waits for the rest of a hello.
            if self._outgoing.pending != written or self.session.version() is None:
                raise _RenegotiationError

    def decrypt(self) -> bytes:
        """Return the plain bytes of the next complete records, possibly none. Raises ssl.SSLError.

        If a record is broken, the complete records before it are lost as well. The peer is disconnected
        anyway.
        """
        pieces: list[bytes] = []
        self.may_have_output = False
        while len(pieces) < _RECORDS_PER_CALL:
            is_start = not self._missing
            encrypted = self._next_piece()
            if len(encrypted) == 0:
                break
            if encrypted[0] == _HANDSHAKE and is_start:
                self._missing = 0  # OpenSSL has no part of this record
                raise _RenegotiationError
            if encrypted[0] == _ALERT and is_start and self._is_cache_full():
                self.ended = True  # OpenSSL must not read it: see ``leave_cache``
                break
            self._feed(encrypted)
            try:
                # Python allocates as much as it is asked for, and no content is longer than its record.
                piece = self._read(len(encrypted) if is_start else RECORD_BYTES)
            except ssl.SSLWantReadError:
                self.may_have_output = True
                if not self._missing:
                    self._count_useless()
                continue
            except ssl.SSLZeroReturnError:
                piece = b""
            if not piece:
                self.ended = True
                break
            pieces.append(piece)
        self.has_more = len(pieces) == _RECORDS_PER_CALL
        if not self.has_more:
            self.add(b"")  # frees the bytes that OpenSSL has
        self._useful += len(pieces)
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def add(self, data: bytes) -> None:
        """Add received bytes for `decrypt`."""
        self._received = self._received[self._at :] + data if self._at < len(self._received) else data
        self._at = 0

    def _next_piece(self) -> bytes:
        """Return the next bytes, at most to the end of a record; nothing if there is not even a header."""
        received, at, missing = self._received, self._at, self._missing
        if not missing:
            if len(received) - at < _HEADER_BYTES:
                return b""
            missing = _HEADER_BYTES + (received[at + 3] << 8) + received[at + 4]
        piece = received[at : at + missing] if at or missing < len(received) else received
        self._at = at + len(piece)
        self._missing = missing - len(piece)
        return piece

    def _count_useless(self) -> None:
        """Count a record without data. Raises ssl.SSLError if there are too many."""
        if self._useful >= _COUNTED_RECORDS:
            self._useful = self._useless = 0
        self._useless += 1
        if self._useless > MAX_TLS_RECORDS_WITHOUT_DATA:
            raise _TooManyRecordsError

    def encrypt(self, data: bytes | bytearray | memoryview) -> bytes:
        """Encrypt bytes, and return all output for the peer. Raises ssl.SSLError.

        OpenSSL gets one record at a time, because its buffer never shrinks.
        """
        if len(data) <= RECORD_BYTES:
            return self._record_of(data)
        return b"".join(self.records_of([memoryview(data)]))

    def records_of(self, parts: list[bytes | memoryview]) -> list[bytes]:
        """Encrypt bytes as `encrypt` does, but join no more than a record before, and nothing afterwards."""
        records: list[bytes] = []
        content: list[bytes | memoryview] = []
        room = RECORD_BYTES
        for part in parts:
            size = len(part)
            if size < room:
                content.append(part)
                room -= size
                continue
            view, at = memoryview(part) if isinstance(part, bytes) else part, 0
            while at + room <= size:
                content.append(view[at : at + room])
                records.append(self._record_of(b"".join(content) if len(content) > 1 else content[0]))
                content, at, room = [], at + room, RECORD_BYTES
            if at < size:
                content.append(view[at:])
                room -= size - at
        if room < RECORD_BYTES:
            records.append(self._record_of(b"".join(content)))
        return records

    def _record_of(self, plain: bytes | bytearray | memoryview) -> bytes:
        sent = self._write(plain)
        assert sent == len(plain), "a buffer in memory has no size limit"
        return self._take()

    def send_close_notify(self) -> None:
        """Tell the peer that no more data follows, unless that would prevent ``leave_cache``."""
        if self._is_cache_full():
            return
        try:
            self.session.unwrap()
        except ssl.SSLError:
            pass  # the session is broken, or the peer has not answered; as in Go, its answer is not awaited

    def leave_cache(self) -> None:
        """Remove the session from a server's cache if that is full. Call it after the connection has ended.

        Python has no method for that, but OpenSSL removes a session that fails. A session cannot fail after
        OpenSSL has sent or read a close_notify.
        """
        if self._is_cache_full():
            self._feed(bytes(self._missing) + _BROKEN_RECORD)
            with suppress(ssl.SSLError):
                while self.session.read(RECORD_BYTES):  # the zeros may complete a valid record
                    pass

    def _is_cache_full(self) -> bool:
        session = self.session
        # A read during the handshake could parse certificates.
        if not self._is_established or session.version() == "TLSv1.3":
            return False
        return self.context.session_stats()["number"] > MAX_CACHED_SESSIONS

    def take_output(self) -> bytes:
        """Return the bytes to send now, possibly none."""
        return self._take() if self._outgoing.pending else b""
