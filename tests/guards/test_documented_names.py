"""Each name that the user docs show occurs in a test, or in an example that a test runs.

This guard only matches names. It finds a name that was added or documented without any test. It cannot tell
whether a test asserts anything about a name, nor which of two methods with the same name a test calls.
"""

import inspect
import re
from enum import Enum
from functools import cache

import pytest

from kvorum import client, embed, etcd3
from kvorum.config.flag_table import DOCUMENTED
from kvorum.etcd3 import events, exceptions, transactions, watch
from kvorum.testing import plugin
from kvorum.tools.ctl.main import TOOL as CTL
from kvorum.tools.utl.main import TOOL as UTL
from tests.support.declarations import METRICS
from tests.system.docs.pages import ROOT, blocks, documents, page, page_commands

_SEPARATORS = bytes(byte if chr(byte).isalnum() or byte in b"_-" else ord(" ") for byte in range(256))
_ROUTE = re.compile(r"(?:`|GET |POST |:23\d\d)(/(?:v\d|debug|health|livez|readyz|metrics|version)[\w/-]*)")


@cache
def user_docs():
    names = (name for name in documents() if name.startswith(("README", "docs/")) and "/design/" not in name)
    return [page(name) for name in names]


@cache
def executed():
    """Return the tests, the examples, and the commands and Python blocks of the user docs."""
    files = (*ROOT.glob("tests/**/*.py"), *ROOT.glob("examples/**/*.py"))
    return [
        *(file.read_text() for file in files if not file.samefile(__file__)),
        *(command.text for text in user_docs() for command in page_commands(text)),
        *(block.text for text in user_docs() for block in blocks(text) if block.language == "python"),
    ]


@cache
def words(about=""):
    """Return the words of the executed texts that mention ``about``, as they are spelt in Python."""
    text = " ".join(text for text in executed() if about in text)
    found = set(text.encode().translate(_SEPARATORS).split())
    return {word.decode("latin-1").lstrip("-").replace("-", "_") for word in found}


@cache
def left_out():
    """Return the names that the Python reference does not show."""
    text = "".join(file.read_text() for file in ROOT.glob("docs/site/python/*.rst"))
    return set(re.findall(r"\w+", " ".join(re.findall(":exclude-members:(.*)", text))))


def python_names(name, value):
    """Yield a name with its optional parameters, and those of a class's public members."""
    yield name
    if inspect.isfunction(value):
        parameters = inspect.signature(value).parameters.values()
        yield from (f"{name}.{one.name}" for one in parameters if one.default is not one.empty)
    elif inspect.isclass(value) and not issubclass(value, Enum):
        for base in (base for base in value.__mro__ if base.__module__.startswith("kvorum")):
            for member in (*vars(base), *inspect.get_annotations(base)):
                if member == "__init__" or not member.startswith("_"):
                    yield from python_names(f"{name}.{member}", getattr(value, member, None))


@pytest.mark.parametrize("module", [client, embed, etcd3, events, exceptions, transactions, watch])
def test_python_names(module):
    known = words("etcd3" if "etcd3" in module.__name__ else "") | left_out()
    names = [found for name in module.__all__ for found in python_names(name, getattr(module, name))]
    assert names
    assert [name for name in names if name.rpartition(".")[2] not in known] == []


def test_fixtures():
    fixtures = {name for name in vars(plugin) if "etcd" in name}
    assert fixtures
    assert fixtures - words() == set()


def test_commands_and_flags():
    names = {f"kvorum {flag.name}" for flag in DOCUMENTED}
    for tool in (CTL, UTL):
        for command in tool.commands:
            own = (*command.name.split(), *(flag.name for flag in (*command.options(), *tool.options())))
            names.update(f"{tool.names[0]} {name}" for name in own)
    assert sorted(name for name in names if name.split()[1].replace("-", "_") not in words()) == []


def test_metrics():
    series = ("", "_count", "_sum", "_bucket")
    assert [name for name in METRICS if not any(name + end in words() for end in series)] == []


def test_routes():
    routes, text = set(_ROUTE.findall(" ".join(user_docs()))), " ".join(executed())
    assert routes
    assert sorted(route for route in routes if route not in text) == []
