"""Passwords are read whole, and never echoed, confused with the data, or left in the process list."""

import os
import pty
import socket
import subprocess
import sys
import termios
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvorum.client import Client
from tests.support import process
from tests.support.process import Member

pytestmark = pytest.mark.long

KVORUMCTL = Path(sys.executable).with_name("kvorumctl")


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    with Member(process.kvorum(), tmp_path_factory.mktemp("passwords"), flags=["--bcrypt-cost=4"]) as one:
        assert ctl(one, "auth", "enable", "--create-root").returncode == 0
        yield one


def ctl(member, *words, stdin=b"", user="root:long-secret"):
    """Run a command that has no terminal."""
    command = [KVORUMCTL, f"--endpoints={member.endpoint}", f"--user={user}", *words]
    return subprocess.run(command, input=stdin, capture_output=True, start_new_session=True, check=False)


def logs_in(member, name, password):
    with Client(member.endpoint, user=name, password=password) as client:
        return not client.users.roles(name)  # raises for a wrong password


def value_of(member, key):
    with Client(member.endpoint, user="root", password="long-secret") as client:
        found = client.get(key)
        return found and found.value


@contextmanager
def at_terminal(member, *words, stdin=None, typed_ahead=b""):
    """Yield the command, and both ends of its controlling terminal."""
    near, far = pty.openpty()
    os.write(near, typed_ahead)
    command = ["setsid", "sh", "-c", ': <"$0"; exec "$@"', os.ttyname(far), KVORUMCTL]
    command += [f"--endpoints={member.endpoint}", *words]
    with subprocess.Popen(command, stdin=far if stdin is None else stdin, stdout=far, stderr=far) as running:
        try:
            yield running, near, far
        finally:
            running.kill()
            os.close(near)
            os.close(far)


def answer(near, far, prompt, password):
    shown = b""
    while prompt not in shown:
        shown += os.read(near, 1000)
    assert not termios.tcgetattr(far)[3] & termios.ECHO
    os.write(near, password + b"\n")


def test_the_terminal_is_asked_while_stdin_holds_the_data(member, tmp_path):
    (tmp_path / "value").write_bytes(b"first\nsecond\n")
    with (
        (tmp_path / "value").open() as value,
        at_terminal(member, "--user=root", "put", "whole", stdin=value) as (running, near, far),
    ):
        answer(near, far, b"Password: ", b"long-secret")
        assert running.wait() == 0
    assert value_of(member, "whole") == b"first\nsecond\n"


def test_a_terminal_never_echoes_a_new_password(member):
    words = "--user=root:long-secret", "user", "add", "--interactive=false"
    with at_terminal(member, *words, "typist") as (running, near, far):
        answer(near, far, b"Password of typist: ", b"two words")
        answer(near, far, b"again for confirmation: ", b"two words")
        assert running.wait() == 0
    with at_terminal(member, *words, "script", typed_ahead=b"two words\n") as (running, _, _):
        assert running.wait() == 0
    assert logs_in(member, "typist", "two words")
    assert logs_in(member, "script", "two words")


@pytest.mark.parametrize("is_forwarded", [False, True], ids=["pipe", "terminal"])
def test_a_script_whose_terminal_nobody_reads_gives_its_passwords(member, is_forwarded):
    """As under ``ssh -tt``, whose own input arrives at the terminal. The login comes last, as in etcdctl."""
    name = f"unattended-{is_forwarded}"
    for words, text in (
        ("get a", b"long-secret\n"),
        (f"user add {name}", b"first\nfirst\nlong-secret\n"),
        (f"user passwd {name} --interactive=false", b"second\nlong-secret\n"),
    ):
        given = {"typed_ahead": text} if is_forwarded else {"stdin": subprocess.PIPE}
        with at_terminal(member, "--user=root", *words.split(), **given) as (running, _, _):
            running.communicate(None if is_forwarded else text, timeout=60)
            assert running.returncode == 0, words
    assert logs_in(member, name, "second")


def test_the_terminal_is_asked_for_the_login_after_a_piped_new_password(member):
    words = "--user=root", "user", "add", "both", "--interactive=false"
    with at_terminal(member, *words, stdin=subprocess.PIPE) as (running, near, far):
        running.stdin.write(b"piped\n")
        running.stdin.close()
        answer(near, far, b"Password: ", b"long-secret")
        assert running.wait() == 0
    assert logs_in(member, "both", "piped")


def test_a_typed_password_of_a_new_root_is_confirmed(kvorum):
    for again, status in ((b"typo", 128), (b"secret", 0)):
        with at_terminal(kvorum, "--user=root", "auth", "enable", "--create-root") as (running, near, far):
            answer(near, far, b"Password: ", b"secret")
            answer(near, far, b"again for confirmation: ", again)
            assert running.wait() == status
    assert ctl(kvorum, "user", "list", user="root:secret").stdout == b"root\n"


def test_without_a_terminal_stdin_holds_the_password_or_the_data(member):
    assert ctl(member, "get", "a", user="root", stdin=b"long-secret\n").returncode == 0
    assert b"standard input is empty" in ctl(member, "get", "a", user="root").stderr
    for words in (["put", "cut"], ["txn"], ["watch", "-i"], ["get", "a", "--cacert=/dev/stdin"]):
        done = ctl(member, *words, user="root", stdin=b"long-secret\n\nput cut 1\n\n\n")
        assert done.returncode == 128
        assert b"set ETCDCTL_PASSWORD" in done.stderr
    assert value_of(member, "cut") is None


@pytest.mark.parametrize(
    ("name", "flags", "stdin"),
    [
        ("plain", ["--interactive=false"], b"my pass phrase"),
        ("notepad", ["--interactive=false"], b"\xef\xbb\xbfmy pass phrase\r\n"),
        ("once", [], b"my pass phrase\n"),
        ("twice", [], b"my pass phrase\nmy pass phrase\n"),
    ],
)
def test_a_piped_password_is_read_whole(member, name, flags, stdin):
    assert ctl(member, "user", "add", name, *flags, stdin=stdin).returncode == 0
    assert logs_in(member, name, "my pass phrase")


@pytest.mark.parametrize(
    ("words", "stdin", "error"),
    [
        ("add nobody:", b"", "empty password"),
        ("add nobody", b"\n", "empty password"),
        ("add nobody", b"x\ny\n", "given passwords are different"),
        ("passwd root --interactive=false", b"\n", "empty password"),
        ("passwd root --interactive=false", b"", "standard input is empty"),
        ("passwd root --interactive=false", b"secret \n", "white space"),
        ("passwd root --interactive=false", "secret\r\n".encode("utf-16"), "UTF-16"),
    ],
)
def test_a_doubtful_password_is_refused(member, words, stdin, error):
    done = ctl(member, "user", *words.split(), stdin=stdin)
    assert done.returncode != 0
    assert error in done.stderr.decode()


@pytest.mark.parametrize(
    "words",
    [
        "--user root:long-secret get a",
        "--user=root --password=long-secret get a",
        "--auth-jwt-token long-secret get a",
        "user add ann:long-secret",
        "user add ann --new-user-password long-secret",
        "make-mirror --dest-user=root:long-secret {endpoint}",
    ],
)
def test_the_process_list_shows_no_password(tmp_path, words):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoint = f"127.0.0.1:{silent.getsockname()[1]}"
        command = [KVORUMCTL, f"--endpoints={endpoint}", "--dial-timeout=1h", "--command-timeout=1h"]
        command += words.format(endpoint=endpoint).split()
        with subprocess.Popen(command, env={}) as running, silent.accept()[0]:
            shown = Path(f"/proc/{running.pid}/cmdline").read_text()
            running.kill()
    assert "long-secret" not in shown
    assert shown.startswith(f"{KVORUMCTL}\0--endpoints={endpoint}\0")


def test_the_process_list_shows_no_password_of_a_member(start_member):
    member = start_member(process.kvorum(), flags=["--discovery-password=long-secret"])
    shown = Path(f"/proc/{member.pid}/cmdline").read_text()
    assert "--discovery-password=<hidden>" in shown
    assert "long-secret" not in shown


def test_other_systems_hide_the_password_with_setproctitle():
    program = """if True:
        import sys
        from kvorum.runtime.system.process_name import show_command_line
        sys.platform = "freebsd14"
        show_command_line(["--password=<hidden>"])
        print(open("/proc/self/cmdline").read())"""
    shown = subprocess.check_output([sys.executable, "-c", program, "--password=long-secret"], text=True)
    assert shown.rstrip("\0\n") == "-c --password=<hidden>"
