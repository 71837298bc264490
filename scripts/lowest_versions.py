"""Print the oldest version of each dependency that ``pyproject.toml`` allows, for ``pip install``."""

import re
import tomllib
from pathlib import Path

PROJECT = tomllib.loads((Path(__file__).parents[1] / "pyproject.toml").read_text())["project"]

for requirement in PROJECT["dependencies"]:
    lowest = re.match(r"([\w-]+)>=([\w.]+)", requirement)
    assert lowest, f"{requirement} has no lower bound"
    print("==".join(lowest.groups()))
