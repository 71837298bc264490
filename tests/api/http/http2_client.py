"""A blocking client for HTTP over HTTP/2 with TLS, on the library h2."""

import socket
from dataclasses import dataclass, field

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection


@dataclass
class Answer:
    stream: int
    statuses: list[int] = field(default_factory=list)
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    is_complete: bool = False
    reset: int | None = None


class Http2Client:
    """One connection. While ``reads`` is False, the client opens no window."""

    def __init__(self, port, context):
        context.set_alpn_protocols(["http/1.1", "h2"])
        raw = socket.create_connection(("127.0.0.1", port), 60)
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = context.wrap_socket(raw, server_hostname="localhost")
        assert self.socket.selected_alpn_protocol() == "h2"
        self.h2 = H2Connection(H2Configuration(header_encoding="utf-8", validate_outbound_headers=False))
        self.h2.initiate_connection()
        self.reads = True
        self.authority = "localhost"
        self._answers = {}
        self._pongs = 0

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()

    def begin(self, method, path, headers=(), *, end=True):
        stream = self.h2.get_next_available_stream_id()
        pseudo = {":method": method, ":scheme": "https", ":path": path, ":authority": self.authority}
        self.h2.send_headers(stream, [*(one for one in pseudo.items() if one[1]), *headers], end_stream=end)
        self.flush()
        return self._answers.setdefault(stream, Answer(stream))

    def send(self, answer, body, *, end=True):
        """Send a body, until the server resets the stream."""
        window = self.h2.local_flow_control_window
        while body:
            self.until(lambda: answer.reset is not None or window(answer.stream))
            if answer.reset is not None:
                return
            size = min(window(answer.stream), 16384)
            self.h2.send_data(answer.stream, body[:size], end_stream=end and size >= len(body))
            body = body[size:]
        self.flush()

    def finish(self, answer):
        self.until(lambda: answer.is_complete or answer.reset is not None)
        return answer

    def ask(self, method, path, body=b"", headers=()):
        answer = self.begin(method, path, headers, end=not body)
        self.send(answer, body)
        return self.finish(answer)

    def ping(self):
        before = self._pongs
        self.h2.ping(b"12345678")
        self.until(lambda: self._pongs > before)

    def flush(self):
        self.socket.sendall(self.h2.data_to_send())

    def until(self, condition):
        while not condition():
            self.flush()
            data = self.socket.recv(65536)
            assert data, "the server has closed the connection"
            for event in self.h2.receive_data(data):
                self._handle(event)

    def _handle(self, event):
        answer = self._answers.get(getattr(event, "stream_id", 0), Answer(0))
        match event:
            case events.ResponseReceived() | events.InformationalResponseReceived():
                answer.headers = dict(event.headers)
                answer.statuses.append(int(answer.headers.pop(":status")))
            case events.DataReceived():
                answer.body += event.data
                if self.reads:
                    self.h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            case events.StreamEnded():
                answer.is_complete = True
            case events.StreamReset():
                answer.reset = event.error_code
            case events.PingAckReceived():
                self._pongs += 1
