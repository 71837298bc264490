"""What the pages need to show and to check values."""

from importlib.util import find_spec

from kvorum.console import limits
from kvorum.console.calls import Answer
from kvorum.console.clusters import PageCall
lazy from kvorum.console.pages.keys import yaml_text


def whole_object(value: bytes) -> Answer:
    """Return the field ``object`` for a value that may be a Kubernetes object. The page decodes it."""
    is_object = value.startswith(b"k8s\0") or b'"apiVersion"' in value[: limits.PREVIEW_BYTES]
    return {"object": value} if is_object and len(value) <= limits.OBJECT_BYTES else {}


async def check_yaml(call: PageCall) -> Answer:
    """Check ``text``, and ``indent`` it on request. ``yaml_text.check`` describes the answer."""
    if find_spec("yaml") is None:
        return {"unchecked": "package"}
    return yaml_text.check(call.text("text"), indents=call.flag("indent"))
