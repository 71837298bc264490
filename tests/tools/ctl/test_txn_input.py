"""Files for ``txn`` as editors save them, and input that was cut off."""

import io

import pytest

from kvorum.tools.cli.errors import CtlError
from kvorum.tools.ctl.commands.txn import read_transaction

WHOLE = b'value("a") = "1"\n\nput b yes\n\nput b no\n\n'


def read(text, **options):
    return read_transaction(io.BytesIO(text).readline, lambda _: None, **options)


@pytest.mark.parametrize(
    "text",
    [WHOLE[:-1], WHOLE[:-1].replace(b"\n", b"\r\n"), WHOLE.replace(b"\n", b" \t\n"), b"\xef\xbb\xbf" + WHOLE],
)
def test_the_way_a_file_is_saved_does_not_change_the_transaction(text):
    assert read(text) == read(WHOLE)
    assert read(text).failure[0].request_put.value == b"no"


@pytest.mark.parametrize("size", range(len(WHOLE) - 1))
def test_input_that_was_cut_off_is_refused(size):
    with pytest.raises(CtlError, match="may have been cut off"):
        read(WHOLE[:size])


@pytest.mark.parametrize(
    ("text", "advice", "added"),
    [
        (b'mod("a") > "0"\n', "conditions.* add three empty lines", 3),
        (b"\nput a b\n", "success requests.* add two empty lines", 2),
        (b"\nput a b\n\n", "failure requests.* add an empty line", 1),
        (b"\n\nput a b", "within a line of the failure requests.* add a line break and an empty line", 2),
    ],
)
def test_the_refusal_says_what_completes_the_input(text, advice, added):
    with pytest.raises(CtlError, match=advice):
        read(text)
    assert read(text + b"\n" * added).ByteSize()


def test_a_user_who_types_can_give_up_until_the_last_empty_line():
    with pytest.raises(CtlError, match="nothing was executed"):
        read(WHOLE[:-1], is_typed=True)


def test_an_unreadable_encoding_is_named():
    with pytest.raises(CtlError, match="end with CR alone"):
        read(WHOLE.replace(b"\n", b"\r"))
    with pytest.raises(CtlError, match="save it as UTF-8"):
        read(WHOLE.decode().encode("utf-16"))


@pytest.mark.parametrize("text", [WHOLE, WHOLE[:-1]])
def test_a_missing_last_line_is_named_although_the_transaction_runs(kvorum, kvorumctl, text):
    done = kvorumctl(f"--endpoints={kvorum.endpoint}", "txn", stdin=text)
    assert (done.status, done.stdout.split()[0]) == (0, b"FAILURE")
    assert ("if it was cut off" in str(done.error)) == (text != WHOLE)
