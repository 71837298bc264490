"""The call that checks the text in the editor."""

from importlib.util import find_spec

from kvorum.console.calls import Answer
from kvorum.console.clusters import PageCall


async def check_yaml(call: PageCall) -> Answer:
    """Check ``text``, and ``indent`` it on request. ``yaml_text.check`` describes the answer."""
    if find_spec("yaml") is None:
        return {"unchecked": "package"}
    from kvorum.console import yaml_text  # it imports PyYAML

    return yaml_text.check(call.text("text"), indents=call.flag("indent"))
