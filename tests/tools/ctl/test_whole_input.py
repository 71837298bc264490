"""No command drops a word that it was given, or takes an empty variable for all keys."""

import pytest

from kvorum.tools.cli.errors import CtlError
from kvorum.tools.ctl import main as ctl
from kvorum.tools.ctl.commands.txn import parse_compare, parse_operation
from kvorum.tools.utl import main as utl

NOBODY = "--endpoints=127.0.0.1:1"
UNLIMITED = {
    "lock",
    "cluster create",
    "cluster add",
    "cert create",
    "cert create-client",
    "cert create-proxy",
    "cert list",
    "cert renew",
}


@pytest.mark.parametrize(("tool", "flags"), [(ctl.TOOL, [NOBODY]), (utl.TOOL, [])], ids=["ctl", "utl"])
def test_every_command_refuses_a_word_too_many(tool, flags, capfd, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for command in tool.commands:
        if command.name not in UNLIMITED:
            words = ["1"] * len(command.words.partition("[--")[0].split())
            assert tool.main([*flags, *command.name.split(), *words, "secret"]) == 128, command.name
            error = capfd.readouterr().err
            assert "too many arguments" in error
            assert "secret" not in error


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        (["--", "put", "a", "b"], "too many arguments"),
        (["put", "a", "Main", "--", "office"], "too many arguments"),
        (["watch", "a", "b", "c", "--", "echo"], "too many arguments"),
        (["watch", "-i", "a"], "only from its input"),
        (["watch", "-i", "--rev=2"], "only from its input"),
        (["user", "add", "a", "--no-password", "--new-user-password=b"], "mutually exclusive"),
        (["role", "grant-permission", "r", "read", "", "z"], "--from-key"),
        (["role", "grant-permission", "r", "read", "", "--prefix"], "--from-key"),
        (["del", "", "--prefix"], "--from-key"),
        (["revert", "", "--to-revision=1", "--yes"], "--from-key"),
        (["make-mirror", "127.0.0.1:1", "--prefix=", "--extra-keys=delete"], "leave out --prefix"),
    ],
    ids=str,
)
def test_a_doubtful_command_is_refused_before_it_connects(kvorumctl, words, advice):
    done = kvorumctl(NOBODY, *words)
    assert (done.status, advice in done.error[0]) == (128, True)


def test_a_further_word_that_is_empty_is_harmless(kvorumctl):
    assert kvorumctl("version", "").status == 0


def test_an_interactive_watch_drops_no_word(kvorumctl):
    lines = b"watch 'it's'\nprogress now\nwatch a b c\n"
    quote, progress, watch = kvorumctl(NOBODY, "watch", "-i", stdin=lines).error
    assert "is not closed" in quote
    assert "Invalid command progress now" in progress
    assert "too many arguments" in watch


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("put k Main office", "too many arguments"),
        ('put k {"port": 8080}', "too many arguments"),
        ("""put k '{"name": "it's here"}'""", "is not closed"),
        ('put k "{"a":1}"', "is not closed"),
        ("put k 'tis", "is not closed"),
        ('put k v "', "is not closed"),
        ("get a b c", "too many arguments"),
        ('del "" --prefix', "--from-key"),
    ],
)
def test_a_request_of_a_transaction_is_never_cut(line, advice):
    with pytest.raises(CtlError, match=advice):
        parse_operation(line)


@pytest.mark.parametrize("line", ['value("k") = "{"a": 1}"', 'mod("a") > "0" && mod("b") > "0"'])
def test_a_condition_is_never_cut(line):
    with pytest.raises(CtlError, match="text after the value"):
        parse_compare(line)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("it's", b"it's"),
        ('{"a":"b"}', b'{"a":"b"}'),
        ("""'{"a": 1}' --prev-kv""", b'{"a": 1}'),
        (r'''"{\"a\": \"it's\"}"''', b"""{"a": "it's"}"""),
        (r"C:\temp", rb"C:\temp"),
        ('""', b""),
    ],
)
def test_what_etcdctl_reads_whole_keeps_its_meaning(text, value):
    assert parse_operation(f"put k {text}").request_put.value == value
