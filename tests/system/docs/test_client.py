"""The programs in docs/using/python.md print what their comments say."""

import re
import subprocess
import sys

import pytest

from tests.conftest import StartMember
from tests.support import process
from tests.support.process import clean_environment
from tests.system.docs.pages import Block, blocks, page

PROGRAMS = [block for block in blocks(page("docs/using/python.md")) if block.language == "python"]


def promised(program: Block) -> str:
    """Return the comments after calls of ``print``, and those on the lines below them."""
    lines = re.findall(r"(?:print\(.*\)  |^ +)# (.*)", program.text, re.MULTILINE)
    return "".join(f"{line}\n" for line in lines)


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: program.heading)
def test_programs_print_what_their_comments_say(program: Block, start_member: StartMember) -> None:
    member = start_member(process.kvorum())
    text = program.text.replace("localhost:2379", member.endpoint)
    done = subprocess.run(
        [sys.executable, "-c", text],
        env=clean_environment({"ETCDCTL_ENDPOINTS": member.endpoint}),
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.stderr, done.stdout) == ("", promised(program))
