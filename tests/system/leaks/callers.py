"""Calls any method of a member by its name, with gRPC, JSON or a WebSocket, and records what was called."""

import http.client
import json
import time
import warnings
from contextlib import closing
from importlib import import_module
from pkgutil import iter_modules

import grpc
from google.protobuf import json_format
from google.protobuf.message_factory import GetMessageClass

import kvorum.proto
from kvorum.features.gateway.handlers import PREFIX, ROUTES
from tests.support.client import Client
from tests.support.clients import websocket

SECONDS = 120
IDLE_SECONDS = 2
METHODS = {
    f"/{service.full_name}/{method.name}": method
    for module in iter_modules(kvorum.proto.__path__)
    if module.name.endswith("_pb2")
    for service in import_module(f"kvorum.proto.{module.name}").DESCRIPTOR.services_by_name.values()
    for method in service.methods
}
JSON_PATHS = {
    f"/{service}/{name}": [PREFIX + place for place in places.split()]
    for service, methods in ROUTES.items()
    for name, places in methods.items()
}


class RefusedError(Exception):
    """The member answered with an error."""


class Caller:
    """The connections to one member. ``called`` has pairs of an HTTP method, or "gRPC", and a path."""

    def __init__(self, member):
        self.member, self.called, self.token, self._turn = member, set(), "", 0
        self.client = Client(member.endpoint, SECONDS)
        self.others = []
        """The callers of the other members."""
        self._used_at = {}
        self._connections = {port: self._connect(port) for port in (member.client_port, member.peer_port)}

    def close(self):
        for connection in (self.client, *self._connections.values()):
            connection.close()

    def reconnect(self):
        """Forget the token, and replace the connection, which remembers its last headers and streams."""
        self.client.close()
        self.client, self.token = Client(self.member.endpoint, SECONDS), ""

    def _connect(self, port):
        return http.client.HTTPConnection("127.0.0.1", port, timeout=SECONDS)

    def http(self, method, target, body=None, headers=(), *, peer=False):
        """Return the status and the body of the response."""
        self.called.add((method, target.partition("?")[0]))
        connection = self._connections[self.member.peer_port if peer else self.member.client_port]
        if time.monotonic() - self._used_at.get(peer, 0) > IDLE_SECONDS:
            connection.close()  # before the member does; the request opens another one
        self._used_at[peer] = time.monotonic()
        connection.request(method, target, body, dict(headers))
        response = connection.getresponse()
        return response.status, response.read()

    def abandon(self, method, target, body=None, lines=0):
        """Read some lines of a response that does not end, and disconnect."""
        self.called.add((method, target.partition("?")[0]))
        with closing(self._connect(self.member.client_port)) as connection:
            connection.request(method, target, body, self._authorization())
            with connection.getresponse() as response:
                return [response.readline() for _ in range(lines)]

    def raw_grpc(self, path, requests, count=1):
        """Return the first responses. A stream is cancelled after them."""
        options = {"timeout": SECONDS, "metadata": [("token", self.token)] if self.token else []}
        try:
            if path in METHODS and not _streams(path):
                return [self.client.channel.unary_unary(path)(requests[0], **options)]
            call = self.client.channel.stream_stream(path)(iter(requests), **options)
            try:
                return [response for _, response in zip(range(count), call, strict=False)]
            finally:
                call.cancel()
        except grpc.RpcError as error:
            raise RefusedError(f"{path}: {error.details()}") from None

    def over_grpc(self, path, request, count):
        self.called.add(("gRPC", path))
        responses = self.raw_grpc(path, [request.SerializeToString()], count)
        return GetMessageClass(METHODS[path].output_type).FromString(responses[-1] if responses else b"")

    def over_json(self, path, request, count):
        self._turn += 1
        target, body = JSON_PATHS[path][self._turn % len(JSON_PATHS[path])], _text(request)
        self.called.update(("POST", alias) for alias in JSON_PATHS[path])
        if _streams(path):
            return _parsed(path, self.abandon("POST", target, body, count)[-1])
        return _parsed(path, self.http("POST", target, body, self._authorization())[1])

    def over_websocket(self, path, request, count):
        url = f"ws://{self.member.endpoint}{JSON_PATHS[path][0]}"
        with websocket.connect(url, open_timeout=SECONDS) as connection:
            connection.send(_text(request))
            return _parsed(path, [connection.recv(SECONDS) for _ in range(count)][-1])

    def _authorization(self):
        return {"Authorization": self.token} if self.token else {}


class Calls:
    """The methods as one protocol offers them. A name is the end of a path, such as "Put"."""

    def __init__(self, caller, protocol):
        self.caller, self._send = caller, getattr(caller, f"over_{protocol.lower()}")

    def __call__(self, name, count=1, /, **fields):
        """Return the response, or that with the number ``count`` of a stream."""
        (path,) = (path for path in METHODS if path.endswith((f"/{name}", f".{name}")))
        return self._send(path, GetMessageClass(METHODS[path].input_type)(**fields), count)

    def refused(self, name, /, **fields):
        try:
            response = self(name, **fields)
        except RefusedError:
            return
        raise AssertionError(f"{name} was not refused: {response}")


def _streams(path):
    return METHODS[path].client_streaming or METHODS[path].server_streaming


def _text(request):
    return json.dumps(json_format.MessageToDict(request, preserving_proto_field_name=True))


def _parsed(path, text):
    found = json.loads(text)
    if "error" in found or "code" in found:
        raise RefusedError(f"{path}: {found}")
    response = GetMessageClass(METHODS[path].output_type)()
    with warnings.catch_warnings(action="ignore"):  # Python 3.15 warns of how protobuf decodes Base64
        return json_format.ParseDict(found.get("result", found), response, ignore_unknown_fields=True)
