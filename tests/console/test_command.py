"""The command line of ``kvorum console``."""

import re
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from kvorum.console.command import FLAGS
from tests.support import process
from tests.support.clients.console import Console, RefusedCallError
from tests.support.process import Member
from tests.system.docs.pages import matches, page, page_commands

pytestmark = pytest.mark.long


def run(*words: str) -> tuple[int, str, str]:
    command = [*process.kvorum().command, "console", *words]
    done = subprocess.run(
        command, env=process.clean_environment(), capture_output=True, text=True, timeout=60
    )
    return done.returncode, done.stdout, done.stderr


def test_it_prints_an_address_on_loopback_with_a_new_key() -> None:
    with Console() as first, Console() as second:
        assert re.fullmatch(r"http://127\.0\.0\.1:\d+/console/#access=[\w-]{22}", first.address)
        assert first.headers != second.headers
        assert first.call("about")["cluster"] == "127.0.0.1:2379"


def test_the_command_of_the_guide() -> None:
    (command,) = page_commands(page("docs/using/console.md"))
    with Console(*command.text.removeprefix("kvorum console ").split()) as console:
        printed = f"{console.stop(signal.SIGTERM)}{console.address}\n"
    default = FLAGS["listen-addr"].default
    assert matches(command.output, printed.replace(console.authority, default))


def test_a_flag_replaces_its_variable() -> None:
    variables = {"ETCDCTL_ENDPOINTS": "a:1,http://b:2"}
    with Console(env=variables) as inherited, Console("--endpoints=c:3", env=variables) as given:
        assert inherited.call("about")["cluster"] == "a:1, b:2"
        assert given.call("about")["cluster"] == "c:3"


def test_ctrl_c_ends_it_quietly_beside_an_open_page(kvorum: Member) -> None:
    # A shell starts background jobs with SIGINT ignored, and the tests may be one.
    program = (
        "import signal, sys, kvorum.main; signal.signal(signal.SIGINT, signal.default_int_handler);"
        " sys.exit(kvorum.main.main())"
    )
    with Console("--endpoints", kvorum.endpoint, command=[sys.executable, "-c", program]) as console:
        with console.stream("changes", prefix="", login=console.log_in("any", "user")) as messages:
            next(messages)
            stderr = console.stop(signal.SIGINT)
        assert (console.process.returncode, stderr.count("\n")) == (0, 1)


@pytest.mark.parametrize(
    ("flag", "code", "text"),
    [
        ("--nonsense", 2, "flag provided but not defined: -nonsense"),
        ("start", 2, "kvorum console takes only flags"),
        ("--listen-addr=2390", 1, "missing port in address"),
        ("--listen-addr=:70000", 1, "invalid port"),
        ("--endpoints=ftp://a:1", 1, "the scheme must be http, https, unix or unixs"),
        ("--endpoints=http://root:secret@a:1", 1, "cannot contain a user or a password"),
        ("--cacert=missing.pem", 1, "missing.pem"),
    ],
)
def test_a_wrong_flag_gets_one_line(flag: str, code: int, text: str) -> None:
    found, stdout, stderr = run(flag)
    assert (found, stdout, stderr.count("\n")) == (code, "", 1)
    assert text in stderr


def test_several_clusters_have_separate_keys_and_logins(kvorum: Member, etcd: Member, tmp_path: Path) -> None:
    (path := tmp_path / "clusters.toml").write_text(
        f'[test]\nendpoints="{kvorum.endpoint}"\n[live]\nendpoints=["{etcd.endpoint}"]\nread-only = true\n'
    )
    with Console(f"--clusters={path}", env={"ETCDCTL_CACERT": "missing.pem"}) as console:
        assert console.call("clusters") == {"clusters": ["test", "live"]}
        console.call("put", key="a", value="b", mod_revision=0)
        assert console.call("get?cluster=live", key="a") == {"kv": None}
        with pytest.raises(RefusedCallError, match="403 read_only"):
            console.call("put?cluster=live", key="a", value="b", mod_revision=0)
        with pytest.raises(RefusedCallError, match="401 login"):
            console.call("get?cluster=live", key="a", login=console.log_in("any", "user"))
        with pytest.raises(RefusedCallError, match="no cluster with this name"):
            console.call("get?cluster=other", key="a")


@pytest.mark.parametrize(
    ("content", "text"),
    [
        ("", "it has no cluster"),
        ("[a", "Expected ']'"),
        ('endpoints = "a:1"', "must be a table"),
        ('[a]\nendpoints = "a:1"\nreadonly = true', "unknown flag readonly"),
        ('[a]\nendpoints = "a:1"\nread-only = "yes"', "invalid value for read-only"),
    ],
)
def test_a_wrong_file_of_clusters_gets_one_line(content: str, text: str, tmp_path: Path) -> None:
    (path := tmp_path / "clusters.toml").write_text(content)
    code, _, stderr = run(f"--clusters={path}")
    assert (code, stderr.count("\n")) == (1, 1)
    assert text in stderr


def test_a_port_that_is_in_use_gets_advice() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        code, _, stderr = run(f"--listen-addr={address}")
    problem = f"cannot listen on {address}: address already in use"
    assert (code, stderr) == (1, f"kvorum console: {problem}; choose another address with --listen-addr\n")


def test_the_help_and_the_guide_name_all_flags() -> None:
    code, stdout, _ = run("--help")
    assert (code, re.findall(r"^  --(\S+)", stdout, re.MULTILINE)) == (0, list(FLAGS))
    assert re.findall(
        r"^\| `--([\w-]+)`", page("docs/using/console.md").partition("### Flags")[2], re.MULTILINE
    ) == list(FLAGS)
