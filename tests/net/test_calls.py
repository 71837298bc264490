"""Interceptors see the record of a call in their order, and an ordinary call passes only some of them."""

import asyncio
import math

from kvorum.api.v3.kv_requests import PUT, KvRequests
from kvorum.errors import CANCELLED, ERR_PERMISSION_DENIED, OK, PERMISSION_DENIED
from kvorum.features.gateway.direct import DirectConnection, prepare
from kvorum.net.calls import Interceptor, Interceptors
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.metering import LARGE_BYTES, Meter
from kvorum.proto import rpc_pb2 as pb


class Noting(Interceptor):
    def __init__(self, name, notes):
        self.name, self.notes = name, notes

    def begin(self, call, message):
        self.notes.append((self.name, "begin"))
        if message == self.name.encode():
            raise ERR_PERMISSION_DENIED
        return True

    def end(self, call):
        self.notes.append((self.name, call.code, call.response_bytes))

    def end_late(self, call):
        self.notes.append((self.name, "late", call.response))


class NotingAll(Noting):
    sees_every_begin = sees_every_end = True


def run(interceptors, handler, *messages, meter=None, leaves=False):
    """Make one call for each message, on one connection."""

    async def call_all():
        server = GrpcServer()
        server.methods.intercept(Interceptors(meter or Meter(), interceptors))
        server.unary(PUT, handler)
        connection = DirectConnection(server, lambda _name: None)
        for message in messages:
            connection.begin(prepare(server, PUT, ()), message, lambda *_: None)
            if leaves:
                connection.cancel()

    asyncio.run(call_all())


def echo(call, message):
    call.reply(message)


def test_a_refusal_stops_the_beginning_and_all_interceptors_see_its_end():
    notes = []
    run([Noting("a", notes), None, Noting("b", notes)], echo, b"a")
    assert notes == [("a", "begin"), ("a", PERMISSION_DENIED, 0), ("b", PERMISSION_DENIED, 0)]


def test_only_a_sample_of_ordinary_calls_passes_all_interceptors():
    some, every, meter = [], [], Meter()
    interceptors = [Noting("some", some), NotingAll("every", every)]
    run(interceptors, echo, *[b"x"] * 1000, bytes(LARGE_BYTES), meter=meter)
    assert len(every) == 2 * 1001
    assert len(some) < 2 * 250
    assert some[-1] == ("some", OK, LARGE_BYTES)
    some.clear()
    meter.slow_before = math.inf
    run(interceptors, echo, *[b"x"] * 100, meter=meter)
    assert some.count(("some", OK, 1)) == 100


def test_a_cancelled_call_ends_once_and_its_answer_is_late():
    notes, waiting = [], []
    run([Noting("a", notes)], lambda call, _: waiting.append(call), b"x", leaves=True)
    waiting[0].reply(b"done")
    assert notes == [("a", "begin"), ("a", CANCELLED, 0), ("a", "late", [b"done"])]


def test_a_handler_gets_the_request_that_an_interceptor_has_decoded():
    requests, seen = KvRequests(128), []
    known = pb.PutRequest(key=b"k", value=b"v").SerializeToString()

    class Decoding(Interceptor):
        def begin(self, call, message):
            seen.append(requests.before_handler(call, message))
            return True

    def put(call, body):
        request = requests.put(call, body)
        seen.extend((request, request.take_body(), call.parsed.body))

    run([Decoding()], put, known + b"\x78\x01")  # with an unknown field, which must not enter the log
    assert seen[0].key == b"k"
    assert seen[1] is seen[0]
    assert seen[2:] == [known, b""]
