"""Rules for the commands and programs that pages, examples and messages recommend."""

import re

import pytest

from tests.system.docs.pages import ROOT, blocks, documents, page
from tests.tidy.source import text_of, tree

BY_NAME = re.compile(
    r"""\b(?:pip[3x]?|uv|poetry)\b[^\n`]*\b(?:install|add)(?: [\w-]+)*\s+['"`]?kvorum(?![\w/-])"""
)


def files_in(*folders):
    paths = (path for path in tree() if path.relative_to(ROOT).parts[0] in folders)
    return [text_of(path) for path in paths if path.suffix in (".py", ".sh", ".js", ".txt", ".yaml", ".rst")]


def examples():
    return [block.text for name in documents() for block in blocks(page(name))] + files_in("examples")


@pytest.mark.long
def test_nothing_says_to_install_kvorum_by_name():
    """PyPI has no such package, and a stranger could publish one."""
    for wrong in (
        "pip install kvorum",
        "pip install -U flask 'kvorum[s3]'",
        "With pip, install `kvorum[age]`",
    ):
        assert BY_NAME.search(wrong)
    texts = [*map(page, documents()), *files_in("docs", "examples", "src", "deploy")]
    assert not [found for text in texts for found in BY_NAME.findall(text)]


def test_each_embedded_member_that_keeps_its_data_compacts():
    calls = re.findall(r"Member\([^)]*data_dir=[^)]*\)", "\n".join(examples()))
    assert len(calls) >= 3
    assert not [call for call in calls if "auto_compaction_retention" not in call]
    assert not [call for call in calls if "auto_compaction_near_quota=True" not in call]


def test_the_python_guide_leaves_older_forms_to_the_reference():
    for form in (".txn(", ".watch("):
        assert form not in page("docs/using/python.md")
        assert form in page("docs/reference/python.md")
