"""Each link in a document leads to a file and heading of the repository. Links to the web are not checked."""

import re
from urllib.parse import unquote

import pytest

from tests.system.docs.pages import ROOT
from tests.tidy.source import text_of, tree


def prose(path):
    return re.sub(r"^```.*?^```$", "", path.read_text(), flags=re.MULTILINE | re.DOTALL)


def links(path):
    return re.findall(r"\]\((?!https?://)([^)\s]+)\)", prose(path))


def leads_somewhere(path, link):
    name, _, anchor = unquote(link).partition("#")
    target = path.parent / name if name else path
    if not anchor:
        return target.exists()
    headings = re.findall(r"^#+ (.+)$", prose(target), re.MULTILINE) if target.is_file() else []
    return anchor in {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_all_links_lead_somewhere():
    found = [(path, link) for path in tree() if path.suffix == ".md" for link in links(path)]
    assert len(found) > 100
    broken = [f"{path}: {link}" for path, link in found if not leads_somewhere(path, link)]
    assert not broken, "\n".join(broken)


@pytest.mark.long
def test_pages_that_the_code_names_exist():
    for path in tree():
        if path.suffix in (".py", ".sh", ".yml", ".yaml"):
            for name in re.findall(r"(?<![\w/])docs/[\w/-]+\.md", text_of(path)):
                assert (ROOT / name).exists(), path


def test_the_index_lists_every_page():
    docs = ROOT / "docs"
    assert set(docs.rglob("*.md")) - {docs / link for link in links(docs / "README.md")} == {
        docs / "README.md"
    }


def test_broken_links_are_noticed(tmp_path):
    path = tmp_path / "a.md"
    path.write_text("# A title\n```\n# code\n```\n[1](a.md#a-title) [2](b.md) [3](#code)\n")
    assert [leads_somewhere(path, link) for link in links(path)] == [True, False, False]
