"""Describes the gateway for code generators and browsers: an OpenAPI 3.0 document, made from the descriptors.

Operations and schemas have the names of etcd's own description, so that generated clients have the same
classes.
"""

import json
from collections.abc import Mapping
from typing import Any, Final

from google.protobuf.descriptor import Descriptor, EnumDescriptor, FieldDescriptor, MethodDescriptor

from kvorum import __version__

PATH: Final = "/openapi.json"

type _Json = dict[str, Any]

_ERROR: Final = "googleRpcStatus"
_LOGIN: Final = "ApiKey"
_DESCRIPTION: Final = (
    "Every gRPC method of the member as JSON. Bytes are base64, and numbers of 64 bits are strings."
    " Answers leave out fields with their default value.\n\n"
    "Streams are lines with one object each. The same paths serve WebSockets, one object per message."
)
_TYPES: Final[dict[int, _Json]] = {
    FieldDescriptor.TYPE_BOOL: {"type": "boolean"},
    FieldDescriptor.TYPE_BYTES: {"type": "string", "format": "byte"},
    FieldDescriptor.TYPE_INT32: {"type": "integer", "format": "int32"},
    FieldDescriptor.TYPE_INT64: {"type": "string", "format": "int64"},
    FieldDescriptor.TYPE_STRING: {"type": "string"},
    FieldDescriptor.TYPE_UINT32: {"type": "integer", "format": "int64"},
    FieldDescriptor.TYPE_UINT64: {"type": "string", "format": "uint64"},
}


def document(routes: Mapping[str, MethodDescriptor]) -> bytes:
    """Return the document for the methods at the given paths, in some 3 ms."""
    schemas: _Json = {
        _ERROR: {
            "type": "object",
            "properties": {
                "error": {"type": "string"},
                "code": {"type": "integer", "format": "int32", "description": "The gRPC status code."},
                "message": {"type": "string"},
                "details": {"type": "array", "items": {"type": "object"}},
            },
        }
    }
    paths: _Json = {}
    uses: dict[str, int] = {}
    for path, method in routes.items():
        name = f"{method.containing_service.name}_{method.name}"
        uses[name] = count = uses.get(name, 0) + 1
        operation = _operation(method, schemas)
        paths[path] = {"post": {"operationId": name if count == 1 else f"{name}{count}", **operation}}
    text = {
        "openapi": "3.0.3",
        "info": {"title": "Kvorum", "version": __version__, "description": _DESCRIPTION},
        "security": [{}, {_LOGIN: []}],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {_LOGIN: {"type": "apiKey", "in": "header", "name": "Authorization"}},
        },
    }
    return json.dumps(text, separators=(",", ":")).encode()


def _operation(method: MethodDescriptor, schemas: _Json) -> _Json:
    error: _Json = {"$ref": f"#/components/schemas/{_ERROR}"}
    answer = _reference(method.output_type, schemas)
    if method.client_streaming or method.server_streaming:
        answer = {"type": "object", "properties": {"result": answer, "error": error}}
        error = {"anyOf": [error, answer]}  # of the gateway, or of the method
    return {
        "tags": [method.containing_service.name],
        "requestBody": {"required": True, **_content(_reference(method.input_type, schemas))},
        "responses": {
            "200": {"description": "The response, or a stream of them.", **_content(answer)},
            "default": {"description": "An error.", **_content(error)},
        },
    }


def _content(schema: _Json) -> _Json:
    return {"content": {"application/json": {"schema": schema}}}


def _reference(kind: Descriptor | EnumDescriptor, schemas: _Json) -> _Json:
    """Return a reference to the schema of a message or an enum, which is added if it is missing."""
    name = kind.full_name.replace(".", "")
    if kind.containing_type is not None:
        name = name.removeprefix(kind.file.package)
    if name not in schemas:
        schema: _Json = {}
        schemas[name] = schema  # before its fields, because messages may contain themselves
        if isinstance(kind, EnumDescriptor):
            schema |= {"type": "string", "enum": [value.name for value in kind.values]}
        else:
            schema |= {
                "type": "object",
                "properties": {field.name: _field(field, schemas) for field in kind.fields},
            }
    return {"$ref": f"#/components/schemas/{name}"}


def _field(field: FieldDescriptor, schemas: _Json) -> _Json:
    inner = field.message_type or field.enum_type
    schema = _TYPES[field.type] if inner is None else _reference(inner, schemas)
    return {"type": "array", "items": schema} if field.is_repeated else schema
