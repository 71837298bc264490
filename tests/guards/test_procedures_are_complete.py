"""Each procedure has its section and its test, and messages name only procedures that exist."""

import inspect
import re

from kvorum.base import procedures
from tests.system.docs.pages import ROOT, page

FUNCTIONS = dict(inspect.getmembers(procedures, inspect.isfunction))
FUNCTIONS.pop("__annotate__", None)  # it evaluates the module's annotations
NAMES = sorted(name.replace("_", "-") for name in FUNCTIONS)


def test_each_text_begins_with_its_name_and_says_what_is_lost():
    for name, function in FUNCTIONS.items():
        text = function(*["m1"][: len(inspect.signature(function).parameters)])
        assert re.match(rf"Procedure {name.replace('_', '-')}\b[^:]*: .+\.$", text)
        assert re.search("lost|loses|no longer", text), name


def test_each_procedure_has_a_section():
    assert sorted(re.findall("^## ([a-z-]+)$", page("docs/operating/procedures.md"), re.MULTILINE)) == NAMES


def test_each_procedure_has_a_test():
    tests = (ROOT / "tests" / "system" / "repair" / "test_procedures.py").read_text()
    assert FUNCTIONS.keys() <= set(re.findall(r"^def test_(\w+)\(", tests, re.MULTILINE))


def test_messages_name_only_procedures_that_exist():
    source = "".join(path.read_text() for path in (ROOT / "src" / "kvorum").rglob("*.py"))
    assert sorted(set(re.findall(r"[Pp]rocedure ([a-z]+(?:-[a-z]+)+)", source))) == NAMES
