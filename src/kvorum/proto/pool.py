"""The descriptor pool and the classes of Kvorum's messages, separate from protobuf's process-wide pool.

etcd client libraries register ``etcdserverpb.*`` in the default pool. With a separate pool, both can be used
in one process.
"""

from functools import wraps
from typing import Any, Final

from google.protobuf.descriptor import FileDescriptor
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.internal import api_implementation
from google.protobuf.internal.enum_type_wrapper import EnumTypeWrapper
from google.protobuf.message import DecodeError
from google.protobuf.message_factory import GetMessageClass

POOL: Final = DescriptorPool()


def define(module: dict[str, Any], serialized: bytes, *_imported: FileDescriptor) -> FileDescriptor:
    """Add a file to the pool, and its enums and messages to the names of a module. Return the file.

    The pool must already have the files that this one imports. Passing them loads their modules, even in a
    program that makes all imports lazy.
    """
    file: FileDescriptor = POOL.AddSerializedFile(serialized)
    for enum in file.enum_types_by_name.values():
        module[enum.name] = EnumTypeWrapper(enum)
        module.update({value.name: value.number for value in enum.values})
    for kind in file.message_types_by_name.values():
        module[kind.name] = made = GetMessageClass(kind)
        made.__module__ = module["__name__"]
        if api_implementation.Type() == "python":
            _raise_only_decode_errors(made)
    return file


def _raise_only_decode_errors(kind: Any) -> None:
    """Make the parser written in Python refuse bytes as the compiled one does.

    It raises other errors for text that is not UTF-8 and for messages that are nested too deeply.
    """
    merge = kind.MergeFromString

    @wraps(merge)
    def merge_from_string(self: Any, serialized: bytes) -> int:
        try:
            return int(merge(self, serialized))
        except (RecursionError, UnicodeDecodeError) as error:
            raise DecodeError(str(error)) from None

    kind.MergeFromString = merge_from_string
