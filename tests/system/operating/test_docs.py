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


@pytest.mark.slow
@pytest.mark.parametrize("given", ["cluster", "guide docs/operating/tls.md"], ids=["plain", "tls"])
def test_a_lost_root_password_is_reset_in_a_cluster_of_three(given: str, tmp_path: Path) -> None:
    name = "docs/operating/authentication.md"
    steps = page(name).partition("## Reset a lost root password")[2]
    setup = (
        f"# Reset\n<!-- given {given} -->\n"
        "<!-- until host1: kvorumctl put shop/colour green -->\n"
        "<!-- run host1: kvorumctl --user root:lost auth enable --create-root -->\n"
    )
    if given != "cluster":  # the short way, with the certificate that this guide leaves in the environment
        setup += "<!-- run host1: echo other | kvorumctl user passwd root --interactive=false -->\n"
        setup += "<!-- run host1: kvorumctl --user root:other user list -->\n"
    follow(name, setup + steps, tmp_path)
