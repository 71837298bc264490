"""The description of the gateway, compared with what the gateway accepts and answers."""

import http.client
import json
from collections.abc import Iterator
from typing import Any

import pytest
from google.protobuf import json_format
from google.protobuf.message_factory import GetMessageClass

from kvorum.base.steps import finish
from kvorum.features.gateway import to_json
from kvorum.features.gateway.handlers import ROUTES
from kvorum.proto.pool import POOL
from tests.features.gateway.test_gateway import ask, b64
from tests.support.process import Member, kvorum

SAMPLES = {
    ("string", "byte"): "YQ==", ("string", "int64"): "-5", ("string", "uint64"): "5", ("string", None): "a",
    ("integer", "int32"): -5, ("integer", "int64"): 5, ("boolean", None): True,
}  # fmt: skip


@pytest.fixture(scope="module")
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Member]:
    with Member(kvorum(), tmp_path_factory.mktemp("openapi") / "data") as started:
        yield started


@pytest.fixture(scope="module")
def described(member: Member) -> Any:
    """The document that a member serves."""
    connection = http.client.HTTPConnection(member.endpoint, timeout=20)
    connection.request("GET", "/openapi.json")
    with connection.getresponse() as response:
        assert response.getheader("Content-Type") == "application/json"
        document = json.loads(response.read())
    connection.close()
    return document


def resolved(described: Any, schema: Any) -> Any:
    """Follow a reference."""
    if "$ref" in schema:
        return described["components"]["schemas"][schema["$ref"].removeprefix("#/components/schemas/")]
    return schema


def examples(described: Any, schema: Any) -> Iterator[Any]:
    """Yield values that fit a schema: for an object, one value for each property."""
    schema = resolved(described, schema)
    if "enum" in schema:
        yield schema["enum"][-1]  # the first one is the default, which answers leave out
    elif schema["type"] == "array":
        yield [next(examples(described, schema["items"]))]
    elif schema["type"] == "object":
        for name, inner in schema["properties"].items():
            yield {name: next(examples(described, inner))}
        yield {}
    else:
        yield SAMPLES[schema["type"], schema.get("format")]


def misfits(described: Any, schema: Any, value: Any, place: str = "") -> Iterator[str]:
    """Yield the places where a value does not fit a schema."""
    schema = resolved(described, schema)
    kinds = {"object": dict, "array": list, "string": str, "integer": int, "boolean": bool}
    if not isinstance(value, kinds[schema["type"]]) or value not in schema.get("enum", [value]):
        yield place
    elif isinstance(value, dict):
        for name, inner in value.items():
            if name in schema["properties"]:
                yield from misfits(described, schema["properties"][name], inner, f"{place}.{name}")
            else:
                yield f"{place}.{name}"
    elif isinstance(value, list):
        for inner in value:
            yield from misfits(described, schema["items"], inner, f"{place}[]")


def schema_of(part: Any) -> Any:
    return part["content"]["application/json"]["schema"]


def test_every_method_is_described_as_protobuf_defines_it(described: Any) -> None:
    seen = 0
    for service, methods in ROUTES.items():
        found = POOL.FindServiceByName(service)
        for name, places in methods.items():
            method = found.methods_by_name[name]
            for place in places.split():
                operation = described["paths"][f"/v3/{place}"]["post"]
                answer = schema_of(operation["responses"]["200"])
                if method.client_streaming or method.server_streaming:
                    answer = answer["properties"]["result"]
                for kind, schema in (
                    (method.input_type, schema_of(operation["requestBody"])),
                    (method.output_type, answer),
                ):
                    for example in examples(described, schema):
                        message = json_format.ParseDict(example, GetMessageClass(kind)())
                        pieces: list[bytes] = []
                        finish(to_json.write(kind, message.SerializeToString(), pieces))
                        assert json.loads(b"".join(pieces)) == example, kind.full_name
                        seen += 1
    assert seen > 300
    operations = [path["post"]["operationId"] for path in described["paths"].values()]
    assert (
        len(set(operations))
        == len(operations)
        == sum(len(places.split()) for methods in ROUTES.values() for places in methods.values())
    )


def test_answers_of_a_member_fit_the_description(member: Member, described: Any) -> None:
    key, endpoint = b64(b"described"), member.endpoint
    for path, request, status in (
        ("/v3/kv/put", {"key": key, "value": key}, 200),
        ("/v3/kv/txn", {"success": [{"request_range": {"key": key}}]}, 200),
        ("/v3/maintenance/status", {}, 200),
        ("/v3/cluster/member/list", {}, 200),
        ("/v3/maintenance/alarm", {}, 200),
        ("/v3/lease/keepalive", {"ID": "5"}, 200),
        ("/v3/kv/range", {}, 400),
    ):
        operation = described["paths"][path]["post"]
        assert not list(misfits(described, schema_of(operation["requestBody"]), request))
        found, answer = ask(endpoint, path, request)
        assert found == status
        expected = operation["responses"]["200" if status == 200 else "default"]
        assert answer
        assert not list(misfits(described, schema_of(expected), answer)), path
