"""The guides work on three hosts, as ``tests/system/docs/guides`` describes."""

from pathlib import Path

import pytest

from tests.system.docs.guides.reader import follow, guides
from tests.system.docs.pages import page

pytestmark = [pytest.mark.long, pytest.mark.guide]


def _guide(name):
    stem = Path(name).stem
    return pytest.param(name, id=stem, marks=() if stem == "production" else pytest.mark.slow)


@pytest.mark.parametrize("name", [_guide(name) for name in guides()])
def test_a_guide(name: str, tmp_path: Path) -> None:
    follow(name, page(name), tmp_path)
