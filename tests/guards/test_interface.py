"""Programs keep working: Kvorum offers everything that ``released.txt`` lists for the last release."""

import re
from pathlib import Path

import pytest

from tests.guards import interface

RELEASED = Path(__file__).with_name("released.txt").read_text().splitlines()


def missing(released, offered):
    """Return the released lines that are gone. A signature may gain optional parameters at its end."""
    covered = set()
    for line in offered:
        while line not in covered:
            covered.add(line)
            line = re.sub(r"(, |(?<=\())(\*, )?\w+=[^=,]*(, \*\*\w+)?\)$", r"\3)", line)
    return [line for line in released if line not in covered]


@pytest.mark.parametrize("kind", interface.KINDS)
@pytest.mark.long
def test_the_released_interface_is_still_there(kind):
    released = [line for line in RELEASED if line.startswith(kind.__name__)]
    assert len(released) > (30 if kind is interface.make else 100)
    assert missing(released, kind()) == []


def test_a_signature_may_only_gain_optional_parameters():
    assert not missing(["f(a, b=1)"], ["f(a, b=1, c=2, *, d=())"])
    assert not missing(["f(*, a=1, **more)"], ["f(*, a=1, b=2, **more)"])  # Python wants ``**`` last
    assert missing(["f(*, a=1, **more)"], ["f(*, b=2, a=1, **more)", "f(*, a=1, b=2)"])
    for changed in ("f(a, b=2)", "f(a)", "f(x, b=1)", "f(a, *, b=1)", "f(a, c=1, b=1)", "f(a, b=1, *, c)"):
        assert missing(["f(a, b=1)"], [changed])
