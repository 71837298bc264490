"""The decoders for requests on streams agree with protobuf."""

from random import Random

from kvorum.proto.rpc_pb2 import LeaseKeepAliveRequest, WatchRequest
from kvorum.proto.wire import read_number
from kvorum.state.watch.quick_decode import PROGRESS_REQUEST, read_cancellation, read_creation

NUMBERS = [0, 1, 127, 128, 1 << 40, (1 << 63) - 1, -1]
CHOICES = {
    "key": [b"", b"k", b"k" * 200],
    "range_end": [b"", b"\0"],
    "start_revision": NUMBERS,
    "watch_id": NUMBERS,
    "progress_notify": [False, True],
    "prev_kv": [False, True],
    "fragment": [False, True],
    "filters": [[], [], [], [1]],
}


def with_changes(data: bytes, random: Random) -> list[bytes]:
    at, byte = random.randrange(len(data) + 1), bytes([random.choice([0, 0x80, random.randrange(256)])])
    return [data, data[:at], data * 2, data[:at] + byte + data[at:], data[:at] + byte + data[at + 1 :]]


def test_a_decoded_watch_has_the_fields_that_protobuf_finds() -> None:
    random = Random(1)
    for _ in range(1000):
        fields = {name: random.choice(values) for name, values in CHOICES.items()}
        request = WatchRequest(create_request=fields).SerializeToString()
        assert read_creation(request) or fields["filters"] or -1 in fields.values()
        for data in with_changes(request, random):
            if watch := read_creation(data):
                found = {name: getattr(watch, name) for name in CHOICES}
                assert WatchRequest(create_request=found) == WatchRequest.FromString(data)


def test_decoded_ids_are_those_that_protobuf_finds() -> None:
    random = Random(1)
    assert WatchRequest(progress_request={}).SerializeToString() == PROGRESS_REQUEST
    for number in NUMBERS * 100:
        cancellation = WatchRequest(cancel_request={"watch_id": number}).SerializeToString()
        assert read_cancellation(cancellation) == (None if number < 0 else number)
        for data in with_changes(cancellation, random):
            if (found := read_cancellation(data)) is not None:
                assert WatchRequest(cancel_request={"watch_id": found}).SerializeToString() == data
            if (found := read_number(data[2:])) is not None:
                assert LeaseKeepAliveRequest(ID=found).SerializeToString() == data[2:]
