"""The modules that convert bytes, JSON and differences, against Python's results for random input."""

import json
import random
from typing import Any

from playwright.sync_api import Page

from kvorum.base.golang import human_bytes
from tests.support.clients.console import Console
from tests.system.browser.steps import visit


def results(page: Page, console: Console, module: str, function: str, inputs: list[Any]) -> list[Any]:
    """Return the result of a JavaScript function of the module and of each input."""
    visit(page, console)
    script = f"async (inputs) => {{ const m = await import('./{module}'); return inputs.map({function}); }}"
    return list(page.evaluate(script, inputs))


def test_keys_and_hex_are_read_as_they_are_shown(page: Page, console: Console) -> None:
    chance = random.Random(1)
    parts = [
        *(bytes([byte]) for byte in range(256)),
        *[b"\\", b"\\x41", "é".encode(), "\u2028😀".encode()] * 30,
    ]
    keys = [b"".join(chance.choices(parts, k=chance.randrange(20))).decode("latin-1") for _ in range(3000)]
    function = "(key) => [m.parseKey(m.showKey(key)), m.parseHex(m.toHex(key))]"
    assert results(page, console, "lib/bytes.js", function, keys) == [[key, key] for key in keys]


def test_emoji_and_japanese_spaces_are_shown_as_they_are(page: Page, console: Console) -> None:
    scotland = "🏴\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f"
    visible = ["❤\ufe0f", "👩🏽\u200d💻", "👨\u200d👩\u200d👧", "1\ufe0f\u20e3", scotland, "山田\u3000太郎"]
    hidden = ["a\u200db", "a\ufe0f", "😀\u200d😀", "🏴\U000e0067", "a\xa0b", "❤\ufe0f\ufe0f"]
    function = "(text) => [m.revealHidden(text) === text, m.showKey(m.fromText(text)) === text]"
    found = results(page, console, "lib/bytes.js", function, [*visible, *hidden, "end\u3000"])
    assert found == [[True, True]] * len(visible) + [[False, False]] * len(hidden) + [[True, False]]


def test_a_count_of_one_is_singular(page: Page, console: Console) -> None:
    kinds = [{"kind": kind, "records": 1} for kind in ("leases", "users and roles", "v2 keys")]
    inputs = [kinds, [kinds[0] | {"records": 2}]]
    found = results(page, console, "texts/diagnosis.js", "m.texts.otherData", inputs)
    assert found == ["Besides keys: 1 lease, 1 user or role, 1 v2 key.", "Besides keys: 2 leases."]


def test_sizes_are_written_as_by_the_commands(page: Page, console: Console) -> None:
    chance = random.Random(3)
    sizes = [*range(1100), *range(9900, 13_000, 50), *(chance.getrandbits(n % 50) for n in range(2000))]
    assert results(page, console, "texts/common.js", "m.bytes", sizes) == list(map(human_bytes, sizes))


def random_json(chance: random.Random, depth: int) -> object:
    def text() -> str:
        return "".join(chance.choices('a "\\{}[],:\n', k=chance.randrange(6)))

    size = chance.randrange(4)
    if depth and chance.random() < 0.4:
        return [random_json(chance, depth - 1) for _ in range(size)]
    if depth and chance.random() < 0.7:
        return {text(): random_json(chance, depth - 1) for _ in range(size)}
    return chance.choice([text(), None, True, -1.5e300, 2**70])


def test_json_is_indented_as_by_python(page: Page, console: Console) -> None:
    chance = random.Random(2)
    values = [[random_json(chance, 4)] for _ in range(1000)]
    texts = [json.dumps(one, indent=chance.choice([None, 0, 7])) for one in values]
    deep = "[" * 100_000 + "]" * 100_000
    found = results(page, console, "values/json.js", "m.indentJson", [*texts, deep])
    assert found == [*(json.dumps(one, indent=2) for one in values), deep]


def test_one_slow_refresh_does_not_delay_the_next_ones(page: Page, console: Console) -> None:
    """A member has hung for a moment. A rest of nine times as long would leave the page behind."""
    visit(page, console)
    script = """async () => {
      const { throttled } = await import("./lib/schedule.js");
      const realTimeout = setTimeout;
      let now = 0;
      performance.now = () => now;
      window.setTimeout = (wake, milliseconds) => {
        now += milliseconds;
        queueMicrotask(wake);
      };
      let runs = 0;
      await new Promise((resolve) => {
        const request = throttled(async () => {
          if (++runs === 2) return resolve();
          request();
          await new Promise((wake) => setTimeout(wake, 2000));
        }, new AbortController().signal);
        request();
      });
      window.setTimeout = realTimeout;
      delete performance.now;
      return now;
    }"""
    assert page.evaluate(script) == 2000, "simulated milliseconds"


def common_length(before: list[str], after: list[str]) -> int:
    """Return the length of the longest common subsequence."""
    row = [0] * (len(after) + 1)
    for line in before:
        above, row = row, [0]
        for at, other in enumerate(after):
            row.append(above[at] + 1 if line == other else max(row[at], above[at + 1]))
    return row[-1]


def test_a_difference_has_all_lines_of_both_values(page: Page, console: Console) -> None:
    chance = random.Random(3)
    sizes = [*(chance.randrange(12) for _ in range(1000)), 3000]
    pairs = [[chance.choices("abc", k=size + chance.randrange(3)) for _ in range(2)] for size in sizes]
    pairs.append([list("abxcd"), list("zabcdz")])
    found = results(page, console, "values/diff.js", "(pair) => m.diffLines(...pair)", pairs)
    for (before, after), lines in zip(pairs, found, strict=True):
        assert [line for mark, line in lines if mark != "+"] == before
        assert [line for mark, line in lines if mark != "-"] == after
        assert len(lines) > 3000 or sum(mark == " " for mark, _ in lines) == common_length(before, after)
    assert "".join(mark for mark, _ in found[-1]) == "+  -  +"
