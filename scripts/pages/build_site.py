"""Build the manual as a site with Sphinx, MyST and Furo. ``make docs`` runs this.

The pages are ordinary Markdown, so this script first copies them to a temporary source tree and adds what
only the site needs: the navigation, which follows the tables of docs/README.md, the Python reference, and a
page for each file of the repository that a link names. docs/site/conf.py has the settings of Sphinx.

The build fails on a broken link or anchor, and on a page that the index does not list.
"""

import gc
import posixpath
import re
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Final

from sphinx.cmd.build import build_main

ROOT: Final = Path(__file__).resolve().parents[2]
INDEX: Final = "docs/README.md"
RENAMED: Final = {name: name.replace("README", "index") for name in ("README.md", INDEX)}
"""Web servers show ``index.html`` where GitHub shows ``README.md``."""
IMAGES: Final = (".png", ".svg")
MAX_FOLDER_FILES: Final = 40
"""A linked folder with more files only lists their names, so that a link to ``src`` adds a single page."""

CODE_OR_LINK: Final = re.compile(
    r"^ *```.*?^ *```$|`[^`\n]*`|\]\((?!\w+:)(?P<path>[^)\s#]+)(?P<anchor>[^)\s]*)\)",
    re.MULTILINE | re.DOTALL,
)
"""Matches code as well, so that text in it is not taken for a link."""


def fenced(info: str, text: str) -> str:
    """Return a block whose fence is longer than any in the text."""
    fence = "`" * max([3, *(len(run) + 1 for run in re.findall(r"`+", text))])
    return f"\n{fence}{info}\n{text}\n{fence}\n"


def navigation(index: str) -> str:
    """Return a hidden table of contents for each section of the index."""
    trees = [fenced("{toctree}", ":hidden:\n\nContents </docs/index>")]
    for section in index.split("\n## ")[1:]:
        entries = []
        for title, link in re.findall(r"^\| \[(.+?)\]\((.+?)\.md\)", section, re.MULTILINE):
            entries.append(f"{title} </{posixpath.normpath(f'docs/{link}')}>")
            if link == "reference/features":
                entries.append("Python API </docs/python/index>")
        caption = section.partition("\n")[0]
        trees.append(fenced("{toctree}", "\n".join([":hidden:", f":caption: {caption}", "", *entries])))
    return "".join(trees)


def contents(folder: Path) -> list[str]:
    """Return the paths of the files below a folder, without the caches that tools leave there."""
    files = (path.relative_to(folder).as_posix() for path in folder.rglob("*") if path.is_file())
    return sorted(file for file in files if not re.search(r"(^|/)(\.[^/]+|__pycache__|node_modules)/", file))


class SourceTree:
    """The folder that Sphinx reads. Its methods take paths relative to the repository."""

    def __init__(self, folder: Path) -> None:
        self._folder: Final = folder
        self._shown: Final[set[str]] = set()
        pages = (*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), *ROOT.glob("bench/*.md"))
        self._pages: Final = sorted(path.relative_to(ROOT).as_posix() for path in pages)

    def fill(self) -> None:
        """Write all pages, and everything that they link to."""
        shutil.copytree(ROOT / "docs/site/python", self._folder / "docs/python")
        for name in self._pages:
            text = self._with_site_links(name, (ROOT / name).read_text())
            text = text.replace("<!-- python reference -->", "Open the [Python API](/docs/python/index.rst).")
            if name == "README.md":
                text += navigation((ROOT / INDEX).read_text())
            self._write(RENAMED.get(name, name), text)

    def _write(self, name: str, text: str) -> None:
        self._place(name).write_text(text)

    def _place(self, name: str) -> Path:
        path = self._folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        return path

    def _with_site_links(self, page: str, text: str) -> str:
        def replace(match: re.Match[str]) -> str:
            if match["path"] is None:
                return match[0]
            name = posixpath.normpath(posixpath.join(posixpath.dirname(page), match["path"]))
            if name.startswith(("..", "/")) or not (ROOT / name).exists():
                return match[0]  # Sphinx reports it, with its line
            return f"](/{self._target(name)}{match['anchor']})"

        return CODE_OR_LINK.sub(replace, text)

    def _target(self, name: str) -> str:
        """Return the source that stands for a path in the site, and write it if necessary."""
        if name in self._pages:
            return RENAMED.get(name, name)
        if name.endswith(IMAGES):
            shutil.copy(ROOT / name, self._place(name))
            return name
        page = f"files/{name.lstrip('.')}.page.md"  # GitHub Pages drops the folder .github
        if name not in self._shown:
            self._shown.add(name)
            body = self._listing(name) if (ROOT / name).is_dir() else self._file(name)
            self._write(page, f"---\norphan: true\nno-search: true\n---\n# `{name}`\n\n{body}")
        return page

    def _listing(self, name: str) -> str:
        files = contents(ROOT / name)
        if len(files) > MAX_FOLDER_FILES:
            return "This folder of the repository contains:\n" + fenced("text", "\n".join(files))
        return "".join(f"- [`{file}`](/{self._target(f'{name}/{file}')})\n" for file in files)

    def _file(self, name: str) -> str:
        copy = f"downloads/{name}"
        shutil.copy(ROOT / name, self._place(copy))
        languages = {".py": "python", ".yml": "yaml", ".yaml": "yaml", ".sh": "bash", ".service": "systemd"}
        language = "text" if "/templates/" in name else languages.get(Path(name).suffix, "text")
        return f"{{download}}`Download this file </{copy}>`\n" + fenced(language, (ROOT / name).read_text())


def main(output: Path) -> int:
    """Build the site from scratch, and return the exit status."""
    gc.disable()  # the pages stay in memory anyway, and scanning them is slow
    shutil.rmtree(output, ignore_errors=True)
    with tempfile.TemporaryDirectory() as temporary:
        source = Path(temporary, "source")
        SourceTree(source).fill()
        options = ["--quiet", "--fail-on-warning", "--conf-dir", str(ROOT / "docs/site")]
        return build_main([*options, "--doctree-dir", f"{temporary}/doctrees", str(source), str(output)])


if __name__ == "__main__":
    sys.exit(main(ROOT / "dist/site"))
