"""The examples in the help of both tools, and what the tools say about common mistakes."""

import shlex
from itertools import takewhile

import pytest

from kvorum.tools.cli.arguments import find_command, parse, values_of
from kvorum.tools.ctl.main import TOOL as CTL
from kvorum.tools.utl.main import TOOL as UTL
from tests.support import process
from tests.support.waiting import wait_until


def split(example):
    """Return the arguments of an example, and its here-document."""
    first, _, rest = example.partition("\n")
    words = takewhile(lambda word: word[0] not in "<>", shlex.split(first)[1:])
    return list(words), rest.removesuffix("END").encode()


@pytest.mark.parametrize("tool", [CTL, UTL])
def test_the_help_shows_valid_examples(tool, capsys):
    assert {command.name for command in tool.commands if command.words} <= set(tool.examples)
    for name, examples in tool.examples.items():
        assert tool.main([*name.split(), "--help"]) == 0
        shown = capsys.readouterr().out
        assert "--write-out" not in shown
        for example in examples:
            assert example in shown
            command, path, rest = find_command(split(example)[0], tool.root, "")
            assert path == name.split()
            values_of(parse(rest, command).flags, command.options)


def test_the_examples_for_keys_run(kvorum, kvorumctl):
    printed = {}
    for name in ("put", "txn", "get", "ls", "du", "export", "history", "diff", "revert", "del", "compaction"):
        words, stdin = split(CTL.examples[name][0])
        done = kvorumctl("--endpoints", kvorum.endpoint, *words, stdin=stdin)
        assert done.status == 0, done
        printed[name] = done.stdout
    assert printed["get"] == b"/app/colour\nblue\n"


@pytest.mark.parametrize(
    ("tool", "line", "error"),
    [
        (CTL, "--endpoint a:1 version", "flag: --endpoint; did you mean --endpoints?"),
        (CTL, "member --endpoint a:1 list", "flag: --endpoint; did you mean --endpoints?"),
        (CTL, "-endpoints a:1 version", "shorthand flag: 'e' in -endpoints; did you mean --endpoints?"),
        (CTL, "get a --prefx", "flag: --prefx; did you mean --prefix?"),
        (CTL, "--limt 1 get a", "flag: --limt; did you mean --limit?"),
        (CTL, "--verison", "flag: --verison; did you mean --version?"),
        (UTL, "--writeout json status a", "flag: --writeout; did you mean --write-out?"),
        (UTL, "defrag --data_dir=a", "flag: --data_dir; did you mean --data-dir?"),
    ],
)
def test_a_mistyped_flag_is_named_with_the_nearest_one(tool, line, error, capsys):
    assert tool.main(line.split()) == 1
    assert capsys.readouterr().err == f"Error: unknown {error}\n"


@pytest.mark.parametrize("tool", [CTL, UTL])
def test_the_version_is_also_a_flag(tool, capsys):
    assert tool.main(["--version"]) == 0
    assert f"{tool.names[0]} version: " in capsys.readouterr().out


@pytest.mark.long
@pytest.mark.parametrize("program", [process.kvorum, process.etcd])
def test_https_to_a_plain_port_is_named(program, start_member, kvorumctl):
    endpoint = f"https://{start_member(program()).endpoint}"

    def error_unless_reset():  # etcd's reset can overtake its response, and says nothing about TLS
        (error,) = kvorumctl("--endpoints", endpoint, "--command-timeout=3s", "get", "a").error
        return "connection reset" not in error and error

    assert "use http://" in wait_until(error_unless_reset, "a response")
