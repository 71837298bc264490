"""The editor's check of YAML."""

import random
import sys
from typing import Final

import pytest
import yaml

from kvorum.console.pages.keys.yaml_text import check
from tests.support.clients.console import Console

pytestmark = pytest.mark.long

UNTIDY: Final = """\
\ufeff# shöp 😀
base:   &base
      mode:    0o755  # octal
   # exact
      id: 12345678901234567890.10

      script: |
             if a:   # text
                 b
# next
items:
    -   <<: *base
        on:   'no'
    -   [1,   2,
                 3]
---
a:
        "b"
"""
TIDY: Final = """\
\ufeff# shöp 😀
base: &base
  mode: 0o755  # octal
  # exact
  id: 12345678901234567890.10

  script: |
    if a:   # text
        b
# next
items:
  - <<: *base
    on: 'no'
  - [1, 2,
    3]
---
a:
  "b"
"""


def test_indenting_keeps_comments_numbers_and_aliases() -> None:
    assert check(UNTIDY, indents=True) == check(TIDY, indents=True) == {"indented": TIDY}


def random_value(chance: random.Random, depth: int) -> object:
    if not depth or chance.random() < 0.3:
        return "".join(chance.choices("ab é \n#:-'", k=chance.randrange(12)))
    items = [random_value(chance, depth - 1) for _ in range(chance.randrange(4))]
    return items if chance.random() < 0.5 else {random_value(chance, 0): item for item in items}


def test_indenting_changes_only_spaces_and_never_the_meaning() -> None:
    chance = random.Random(1)
    refused = 0
    for _ in range(300):
        value, style = random_value(chance, 3), chance.choice([None, None, "|", ">"])
        text = yaml.dump(value, indent=chance.randrange(2, 8), default_style=style, allow_unicode=True)
        indented = check(text, indents=True)["indented"]
        refused += indented is None
        assert indented is None or (yaml.safe_load(indented), indented.split()) == (value, text.split())
    assert refused < 10


@pytest.mark.parametrize(
    ("text", "place"),
    [("a: 1\né: b: c", (2, 5)), ("a: {b: a}\nb: 1\na: 2", (3, 1)), ("a: *b", (1, 4)), ("é:\n \x01", (2, 2))],
)
def test_a_problem_has_its_line_and_column(text: str, place: tuple[int, int]) -> None:
    problem = check(text, indents=True)["problem"]
    assert (problem["line"], problem["column"]) == place


def test_hostile_texts_are_not_expanded_or_run() -> None:
    bomb = "a0: &a0 x\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(100))
    for text in (bomb, "!!python/object/apply:sys.exit [1]"):
        assert check(text, indents=True) == {"indented": text}
    for text in ("[" * 100_000, "- " * 100_000, "-\n" * 100_000, "a" * 300_000, "%TAG ! " + "a" * 9000):
        assert check(text, indents=True) == {"unchecked": "large"}


def test_the_console_works_without_the_package() -> None:
    program = "import sys; sys.modules['yaml'] = None; from kvorum.main import main; main()"
    with Console(command=(sys.executable, "-c", program)) as console:
        assert console.call("check_yaml", text="a: 1") == {"unchecked": "package"}
