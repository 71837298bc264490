"""Messages as JSON, compared with protobuf's own library."""

import io
import json
import random
from functools import partial
from typing import Any

import pytest
from google.protobuf import json_format
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from kvorum.base import limits
from kvorum.features.gateway import to_json
from kvorum.features.gateway.from_json import JsonError, ObjectSplitter, first_value, parse
from kvorum.features.gateway.handlers import ROUTES
from kvorum.proto import rpc_pb2
from kvorum.proto.pool import POOL

METHODS = [
    POOL.FindServiceByName(service).methods_by_name[name]
    for service, methods in ROUTES.items()
    for name in methods
]


def random_value(field: Any, chance: random.Random) -> Any:
    if field.type == FieldDescriptor.TYPE_BYTES:
        return chance.randbytes(chance.choice((0, 1, 2, 3, 40)))
    if field.type == FieldDescriptor.TYPE_STRING:
        return chance.choice(("", "a", 'ä"\\\n', "\U0001f600"))
    if field.type == FieldDescriptor.TYPE_BOOL:
        return chance.random() < 0.5
    if field.enum_type is not None:
        return chance.choice([value.number for value in field.enum_type.values] + [77])
    bits = 31 if field.type in (FieldDescriptor.TYPE_INT32, FieldDescriptor.TYPE_UINT32) else 63
    return chance.choice((0, 1, 300, (1 << bits) - 1))


def fill(message: Message, chance: random.Random, depth: int = 0) -> None:
    """Set some fields to random values."""
    for field in message.DESCRIPTOR.fields:
        if chance.random() < 0.5 or (field.message_type and depth > 3):
            continue
        for _ in range(chance.randrange(4) if field.is_repeated else 1):
            if field.message_type:
                target = getattr(message, field.name)
                inner = target.add() if field.is_repeated else target
                if not field.is_repeated:
                    inner.SetInParent()
                fill(inner, chance, depth + 1)
            elif field.is_repeated:
                getattr(message, field.name).append(random_value(field, chance))
            else:
                setattr(message, field.name, random_value(field, chance))


def written(kind: Descriptor, data: bytes) -> Any:
    pieces: list[bytes] = []
    for _ in to_json.write(kind, data, pieces):
        pass
    return json.loads(b"".join(pieces))


@pytest.mark.long
def test_every_message_is_written_and_read_like_protobuf(monkeypatch: pytest.MonkeyPatch) -> None:
    chance = random.Random(5)
    for _ in range(20):
        for kind in {kind for method in METHODS for kind in (method.input_type, method.output_type)}:
            message = GetMessageClass(kind)()
            fill(message, chance)
            data = message.SerializeToString()
            expected = json_format.MessageToDict(message, preserving_proto_field_name=True)
            for size in (limits.MAX_REQUEST_BYTES, 0, 20):  # at once, and in many steps
                monkeypatch.setattr(to_json, "STEP_BYTES", size)
                assert written(kind, data) == expected
            for names in (True, False):
                text = json_format.MessageToJson(message, preserving_proto_field_name=names)
                assert parse(type(message), first_value(text.encode())) == message


@pytest.mark.parametrize("part_bytes", [7, 1000, 1 << 20])
def test_many_key_values_are_written_like_protobuf_wherever_their_parts_end(part_bytes: int) -> None:
    chance = random.Random(part_bytes)
    kvs = [
        {
            "key": b"%d" % number,
            "value": chance.randbytes(40_000 if number == 90 else chance.choice((0, 1, 50, 2000))),
            **{
                name: chance.choice((0, 1, 300, 2**62, -1))
                for name in ("create_revision", "mod_revision", "version", "lease")
            },
        }
        for number in range(100)
    ]
    for message in (
        rpc_pb2.RangeResponse(header={"revision": 3}, kvs=kvs, more=True, count=200),
        # The tag after the last key-value of the first response is that of a key-value.
        rpc_pb2.TxnResponse(
            responses=[{"response_delete_range": {"prev_kvs": some}} for some in (kvs, kvs[:2])]
        ),
        rpc_pb2.WatchResponse(events=[{"kv": kv, "prev_kv": kvs[0]} for kv in kvs]),
    ):
        data, pieces = message.SerializeToString(), []
        read = partial(io.BytesIO(data).read, part_bytes)
        list(to_json.write_parts(message.DESCRIPTOR, read, len(data), pieces))
        assert json.loads(b"".join(pieces)) == json_format.MessageToDict(
            message, preserving_proto_field_name=True
        )


@pytest.mark.parametrize("count", [1, to_json.STEP_BYTES])
def test_a_list_may_have_names_that_are_not_utf_8(count: int) -> None:
    """Members of etcd store such names."""
    kind = POOL.FindMessageTypeByName("etcdserverpb.AuthRoleListResponse")
    data = b"\x12\x02a\xff" * count
    assert set(written(kind, data)["roles"]) == {"a\ufffd"}


def test_very_many_keys_of_a_lease_are_written_in_small_pieces() -> None:
    response = rpc_pb2.LeaseTimeToLiveResponse(ID=7, keys=[b"%020d" % number for number in range(10_000)])
    pieces: list[bytes] = []
    kind: Any = response.DESCRIPTOR
    for _ in to_json.write(kind, response.SerializeToString(), pieces):
        assert sum(map(len, pieces)) < 2 * to_json.STEP_BYTES
        pieces.clear()
    assert sum(map(len, pieces)) < 2 * to_json.STEP_BYTES


@pytest.mark.parametrize(
    ("text", "fields"),
    [
        ("", {}),
        (" null", {}),
        (
            '{"key":"Zg","range_end":"_-8=","limit":"5"} {"limit":6}',
            {"key": b"f", "range_end": b"\xff\xef", "limit": 5},
        ),
        ('{"key":"Zm9v\\nYmFy","limit":1e2,"no_such_field":[1]}', {"key": b"foobar", "limit": 100}),
        ('{"sort_order":"DESCEND","sort_target":3}', {"sort_order": 2, "sort_target": 3}),
        ('{"sort_order":null,"key":null}', {}),
    ],
)
def test_lenient_forms(text: str, fields: dict[str, Any]) -> None:
    assert parse(rpc_pb2.RangeRequest, first_value(text.encode())) == rpc_pb2.RangeRequest(**fields)


@pytest.mark.parametrize(
    "text",
    [
        b'{"key":"not base64!"}', b'{"key":"Z"}', b'{"key":1}', b'{"limit":"x"}', b'{"limit":1.5}',
        b'{"key":"Zm9v="}', b'{"key":"Zm9v===="}', b'{"key":"_-8_="}', b'{"limit":"01"}',
        b'{"limit":9223372036854775808}', b'{"limit":true}', b'{"limit":NaN}', b'{"serializable":1}',
        b'{"key":', b"{", b"[]", b"1", b'{"key":"\xff"}', b'{"limit":' + b"9" * 10_000 + b"}",
        b"[" * 10_000, b'{"a":' * 10_000, b"[" + b"1," * 100_000, b'{"sort_order":"\\ud800"}',
    ],
)  # fmt: skip
def test_bad_json_is_refused(text: bytes) -> None:
    with pytest.raises(JsonError):
        parse(rpc_pb2.RangeRequest, first_value(text))


def test_an_unknown_enum_name_is_refused() -> None:
    """If it were ignored, this comparison would be of the version, and the wrong branch would run."""
    with pytest.raises(JsonError, match='invalid value for enum field target: "value"'):
        parse(rpc_pb2.Compare, {"key": "Zg==", "target": "value", "value": "Zg=="})


def test_an_error_shows_only_the_start_of_a_list() -> None:
    """Its text could take 70 ms to write."""
    with pytest.raises(JsonError, match=r"field key: \[$"):
        parse(rpc_pb2.RangeRequest, {"key": ["long"]})


def test_a_oneof_is_set_once() -> None:
    with pytest.raises(JsonError, match="oneof request is already set"):
        parse(rpc_pb2.RequestOp, {"request_put": {}, "request_range": {}})


def test_a_stream_of_objects_is_split_at_any_byte() -> None:
    objects = [b'{"a":"}\\"{"}', b'{"b":\n{"c":"\\\\"}}', b"{}", b' x{"d":1}', b"5\n", b'{"un\n', b"{}"]
    text, chance = b" \n \n".join(objects) + b' {"e"', random.Random(1)
    for _ in range(200):
        splitter, found, at = ObjectSplitter(), [], 0
        while at < len(text):
            size = chance.randint(1, 6)
            found += splitter.feed(text[at : at + size])
            at += size
        assert found == objects
        assert splitter.rest() == b' {"e"'


def test_a_large_integer_without_quotes_keeps_all_digits() -> None:
    """The compiled build must not turn it into a float."""
    request = parse(rpc_pb2.LeaseGrantRequest, first_value(b'{"ID":7587869753214234891}'))
    assert request.ID == 7587869753214234891
