"""``--client-dir``, and the commands that set up a cluster's users from such a folder."""

import shlex
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from kvorum.client import from_environment
from kvorum.config.client_dir import _GROUP_OF, folder_variables
from kvorum.config.env_file import read_variables, with_variables
from kvorum.console.command import _client_arguments
from kvorum.tools.ctl.settings import GLOBAL_NAMES
from kvorum.tools.utl.main import main as kvorumutl
from tests.support import process
from tests.support.process import Member, clean_environment

ALL = "ETCDCTL_ENDPOINTS=a:1,b:1\nETCDCTL_USER=ann\nETCDCTL_PASSWORD=hush\nETCDCTL_CERT=c\nETCDCTL_KEY=/k\n"


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "client.env").write_text("\ufeff# a comment\n\n" + ALL, newline="\r\n")
    return str(tmp_path)


def test_every_global_flag_may_be_in_the_file():
    assert {f"ETCDCTL_{key.upper()}" for key in GLOBAL_NAMES - {"client_dir"}} == set(_GROUP_OF)


@pytest.mark.parametrize(
    ("given", "left"),
    [
        ("USER", "ENDPOINTS CERT KEY"),
        ("AUTH_JWT_TOKEN", "ENDPOINTS CERT KEY"),
        ("CERT", "ENDPOINTS USER PASSWORD"),
        ("DISCOVERY_SRV", "USER PASSWORD CERT KEY"),
    ],
)
def test_a_setting_replaces_its_whole_group(folder, given, left):
    assert list(folder_variables(folder, [f"ETCDCTL_{given}"])) == [f"ETCDCTL_{one}" for one in left.split()]


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("ETCDCTL_ENDPOINT=a:1", "ETCDCTL_ENDPOINT is not a known setting"),
        ("ETCDCTL_CLIENT_DIR=..", "is not a known setting"),
        ("ETCDCTL_USER=", "ETCDCTL_USER is empty"),
        ("#\nexport ETCDCTL_PASSWORD=hush", "line 2 must have the form"),
        ("hush==", "line 1 must have the form"),
        ("ETCDCTL_PASSWORD=hush", "a password needs its user"),
        ("ETCDCTL_DIAL_TIMEOUT=2", "--dial-timeout"),
        ("", "has no settings"),
    ],
)
def test_a_mistake_in_the_file_is_an_error(kvorumctl, tmp_path, text, problem):
    (tmp_path / "client.env").write_text(text)
    (error,) = kvorumctl(f"--client-dir={tmp_path}", "user", "add").error
    assert problem in error
    assert "hush" not in error


def test_only_a_named_folder_is_read(kvorumctl, folder, monkeypatch):
    monkeypatch.chdir(folder)
    assert "ETCDCTL_USER=" in kvorumctl("--debug", "user", "add").error
    assert "is empty" in kvorumctl("--client-dir=", "user", "add").error[0]
    assert "is empty" in kvorumctl("user", "add", variables={"ETCDCTL_CLIENT_DIR": ""}).error[0]
    assert "No such file" in kvorumctl("--client-dir=other", "user", "add").error[0]
    assert "needs its user" in kvorumctl("--client-dir=.", "--password=x", "user", "add").error[0]
    assert kvorumctl("version", variables={"ETCDCTL_CLIENT_DIR": "other"}).status == 0
    shown = kvorumctl("--debug", "--user=bob:b", "user", "add", variables={"ETCDCTL_CLIENT_DIR": "."}).error
    assert {"ETCDCTL_USER=bob", "ETCDCTL_PASSWORD=", f"ETCDCTL_CERT={folder}/c", "ETCDCTL_KEY=/k"} <= {*shown}
    assert kvorumctl("--client-dir=.", "snapshot", "save", "f").error[0].endswith("; add --endpoints=a:1")


def test_the_console_reads_the_folder_and_the_library_does_not_ignore_it(folder):
    arguments = _client_arguments({"endpoints": "c:1"}, {"ETCDCTL_CLIENT_DIR": folder})
    assert (arguments["endpoints"], arguments["tls"].cert) == ("https://c:1", f"{folder}/c")
    assert not arguments["password"]
    with pytest.raises(ValueError, match="ETCDCTL_CLIENT_DIR"):
        from_environment({"ETCDCTL_CLIENT_DIR": folder})


@pytest.fixture
def member(tmp_path, monkeypatch):
    """A member that has not started, in the directory of ``cluster create`` with its admin folder in use."""
    (tmp_path / "cluster").mkdir()
    monkeypatch.chdir(tmp_path / "cluster")
    assert kvorumutl(["cluster", "create", "localhost,127.0.0.1", f"--archive-url={tmp_path}/archive"]) == 0
    host = Path("localhost").absolute()
    flags = [f"--cert-file={host}/server.crt", f"--key-file={host}/server.key", "--bcrypt-cost=4"]
    flags += ["--enable-v2=false", f"--trusted-ca-file={host}/ca.crt", "--client-cert-auth"]
    with closing(Member(process.kvorum(), tmp_path / "data", flags=flags, client_scheme="https")) as one:
        settings = Path("admin/client.env")
        settings.write_text(with_variables(settings.read_text(), {"ETCDCTL_ENDPOINTS": one.url}))
        monkeypatch.setenv("ETCDCTL_CLIENT_DIR", "admin")
        yield one


@pytest.fixture
def ctl(kvorumctl):
    """Run a command. One that is refused must change no file."""

    def run(line, refused="", folder="admin"):
        before = set(Path().rglob("*"))
        done = kvorumctl(*shlex.split(line), variables={"ETCDCTL_CLIENT_DIR": folder})
        assert (bool(done.status), refused in "".join(done.error)) == (bool(refused), True), done
        assert not refused or set(Path().rglob("*")) == before
        return "\n".join([*done.stdout.decode().splitlines(), *done.error])

    return run


@pytest.mark.long
def test_root_and_applications_get_their_access(member, ctl):
    ctl("auth enable --create-root --command-timeout=10ms", "try again")
    member.start()
    ctl("app add shop /shop/", "authentication is disabled")
    ctl("auth enable --create-root --cert localhost/server.crt --key localhost/server.key", "is not root")
    assert ctl("user list") == ""
    for _ in range(2):
        assert ctl("auth enable --create-root").endswith("\n  kvorumctl doctor")
    assert ctl("user list") == "root"

    assert ctl("app add shop /shop/").endswith("\n  ETCDCTL_CLIENT_DIR=shop kvorumctl get --prefix /shop/")
    shown = ctl("app add web /web/ --json-gateway")
    assert read_variables(Path("web/client.env"))["ETCDCTL_PASSWORD"] not in shown
    assert Path("web/client.env").stat().st_mode & 0o077 == 0
    ctl("put /web/a 1 --user=", "permission denied", "web")
    for name, flag, other in (("shop", "", "--json-gateway"), ("web", "--json-gateway", "")):
        ctl("put /other 1", "permission denied", name)
        ctl(f"app add {name} /{name}/ {flag}", "exists already")
        ctl(f"user revoke-role {name} {name}")  # as if the last step had not happened
        ctl(f"app add {name} /other/ {flag}", "exists already")
        ctl(f"app add {name} /{name}/ {other}", "--json-gateway")
        for undone in (f"user get {name}", f"user delete {name}", f"role delete {name}"):
            ctl(undone)
            ctl(f"app add {name} /{name}/ {flag}")
            assert ctl(f"put /{name}/a 1", folder=name) == "OK"

    ctl("user add ann:a")
    ctl("role add readers")
    assert kvorumutl(["cert", "create", "other", "--certs-dir=../foreign"]) == 0
    for words, problem in (
        ("new ''", "empty"),
        ("/new/ new", "file name"),
        ("root /a", "administrator"),
        ("admin /a", "administrator"),
        ("default /a", "a member"),
        ("localhost /a", "no application's folder"),
        ("ann /a", "the user ann exists"),
        ("readers /a", "the role readers exists"),
        ("new /a --certs-dir=admin", "ca.key is missing"),
        ("new /a --certs-dir=../foreign --dial-timeout=500ms --command-timeout=2s", "this cluster's CA"),
    ):
        ctl(f"app add {words}", problem)
    assert ctl("user list").split() == ["ann", "root", "shop", "web"]
    assert not Path("../foreign/new").exists()


@pytest.mark.long
@pytest.mark.slow
def test_nobody_is_locked_out_by_a_member_that_ignores_certificates(member, ctl):
    member.flags = member.flags[:-2]
    member.start()
    ctl("auth enable --create-root", "authentication stays disabled")
    assert "Status: false" in ctl("auth status")
    ctl("auth enable --create-root --user=root:a")
    ctl("app add shop /shop/ --user=root:a", "lacks --client-cert-auth")
    ctl("app add shop /shop/ --user=root:a --json-gateway")


@pytest.mark.long
@pytest.mark.slow
def test_create_root_waits_for_the_cluster(member):
    command = [sys.executable, "-m", "kvorum.tools.ctl.main", "auth", "enable", "--create-root"]
    line = [*command, "--client-dir=admin"]
    with subprocess.Popen(line, env=clean_environment(), stderr=subprocess.PIPE, text=True) as running:
        assert running.stderr.readline().startswith("Waiting")
        member.start()
        assert running.stderr.read().endswith("\n  kvorumctl --client-dir=admin doctor\n")
    assert running.returncode == 0
