"""What old and new versions of protobuf name differently, when messages are handled by their descriptors.

Kvorum works with the version that the application beside it needs, so no other module uses these names.
"""

from typing import Any, Final, cast

from google.protobuf import message_factory
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

_factory: Final[Any] = message_factory  # the type stubs know only the newest version


def is_repeated(field: Any) -> bool:
    """Return whether a field is a list."""
    if hasattr(field, "is_repeated"):  # since 6.31
        return bool(field.is_repeated)
    return bool(field.label == FieldDescriptor.LABEL_REPEATED)


def message_class(kind: Descriptor) -> type[Message]:
    """Return the class of the messages that a descriptor describes."""
    if hasattr(_factory, "GetMessageClass"):  # since 4.22
        return cast("type[Message]", _factory.GetMessageClass(kind))
    return cast("type[Message]", _factory.MessageFactory(kind.file.pool).GetPrototype(kind))
