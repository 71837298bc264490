"""Files for ``txn`` as editors save them, and input that was cut off."""

import io
import subprocess
import sys

import pytest

from kvorum.tools.cli.errors import CtlError
from kvorum.tools.ctl.commands.txn import read_transaction

WHOLE = b'value("a") = "1"\n\nput b yes\n\nput b no\n\n'


def read(text):
    return read_transaction(io.BytesIO(text).readline, lambda _: None)


@pytest.mark.parametrize(
    "text",
    [WHOLE.replace(b"\n", b"\r\n"), WHOLE.replace(b"\n", b" \t\n"), b"\xef\xbb\xbf" + WHOLE],
)
def test_the_way_a_file_is_saved_does_not_change_the_transaction(text):
    assert read(text) == read(WHOLE)
    assert read(text).failure[0].request_put.value == b"no"


@pytest.mark.parametrize("size", range(len(WHOLE)))
def test_input_that_was_cut_off_is_refused(size):
    with pytest.raises(CtlError, match="may have been cut off"):
        read(WHOLE[:size])


@pytest.mark.parametrize(
    ("text", "advice", "added"),
    [
        (b'mod("a") > "0"\n', "conditions.* add three empty lines", 3),
        (b"\nput a b\n", "success requests.* add two empty lines", 2),
        (b"\nput a b\n\n", "failure requests.* add an empty line", 1),
        (b"\n\nput a b\n", "failure requests.* add an empty line", 1),
        (b"\n\nput a b", "within a line of the failure requests.* add a line break and an empty line", 2),
    ],
)
def test_the_refusal_says_what_completes_the_input(text, advice, added):
    with pytest.raises(CtlError, match=advice):
        read(text)
    assert read(text + b"\n" * added).ByteSize()


def test_an_unreadable_encoding_is_named():
    with pytest.raises(CtlError, match="end with CR alone"):
        read(WHOLE.replace(b"\n", b"\r"))
    with pytest.raises(CtlError, match="save it as UTF-8"):
        read(WHOLE.decode().encode("utf-16"))


def test_nothing_runs_without_the_last_empty_line(kvorum, kvorumctl):
    where = f"--endpoints={kvorum.endpoint}"
    done = kvorumctl(where, "txn", stdin=b'value("cut") = "1"\n\n\nput cut off\n')
    assert (done.status != 0, "add an empty line" in str(done.error)) == (True, True)
    assert kvorumctl(where, "get", "cut").stdout == b""


@pytest.mark.long
def test_text_after_the_last_block_is_refused_although_the_pipe_stays_open(kvorum):
    command = [sys.executable, "-m", "kvorum.tools.ctl.main", f"--endpoints={kvorum.endpoint}", "txn"]
    for text, status in ((b"\nget a\n\n\nget b\n\n", 3), (b"\nget a\n\n\n\n", 0)):
        with subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0) as running:
            running.stdin.write(text)
            assert running.wait(60) == status
