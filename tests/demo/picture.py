"""Writes ``docs/images/demo.svg``: the terminal of a real demo, after its leader was killed."""

import re
from html import escape
from tempfile import TemporaryDirectory

from tests.demo.terminal import NOTHING_LOST, Demo
from tests.system.docs.pages import ROOT

LINE_HEIGHT = 19


def svg(lines):
    height = LINE_HEIGHT * len(lines) + 28
    texts = "".join(
        f'<text x="18" y="{LINE_HEIGHT * row + 9}" xml:space="preserve">{escape(line)}</text>\n'
        for row, line in enumerate(lines, 1)
        if line
    )
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="700" height="{height}" viewBox="0 0 700 {height}"'
        ' font-family="Menlo, Consolas, DejaVu Sans Mono, monospace" font-size="14" fill="#e6edf3">\n'
        "<title>kvorum demo after its leader was killed</title>\n"
        f'<rect width="100%" height="100%" rx="8" fill="#161b22"/>\n{texts}</svg>\n'
    )


def main():
    with TemporaryDirectory() as directory, Demo(directory) as demo:
        demo.wait(r"Writes: [2-9]\d")
        demo.press("k", "killed the leader.*won the election")
        screen = demo.wait(rf"(?=.*follower).*{NOTHING_LOST}").string
    assert re.search(r"m\d +down", screen)
    (ROOT / "docs" / "images" / "demo.svg").write_text(svg(["$ kvorum demo", *screen.splitlines()]))


if __name__ == "__main__":
    main()
