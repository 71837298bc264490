"""ARCHITECTURE.md shows the layers that import-linter checks."""

import re
import tomllib

from tests.system.docs.pages import page


def test_the_layers_are_those_of_the_contract():
    contract = tomllib.loads(page("pyproject.toml"))["tool"]["importlinter"]["contracts"][0]
    rows = page("ARCHITECTURE.md").partition("| layer |")[2].partition("\n\n")[0].splitlines()[2:]
    assert [" | ".join(re.findall(r"`(\w+)", row.split("|")[1])) for row in rows] == contract["layers"]
