"""Secrets never appear in logs, metrics or responses."""

import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.config.flag_table import FLAGS
from kvorum.telemetry.redaction import without_credentials, without_secrets
from tests.state.auth.users import http_ask
from tests.support import process
from tests.support.process import Member


@pytest.mark.parametrize(
    ("given", "shown"),
    [
        (["--name=a", "--discovery-password=p"], ["--name=a", "--discovery-password=<hidden>"]),
        (["-discovery-password", "p", "--name", "p"], ["-discovery-password", "<hidden>", "--name", "p"]),
        (["--discovery-user=n:p"], ["--discovery-user=<hidden>"]),
        (["--discovery-user", "--discovery-password"], ["--discovery-user", "<hidden>"]),
        (["--auth-token=jwt,priv-key=k.pem"], ["--auth-token=jwt,priv-key=k.pem"]),
        (["--discovery-proxy", "http://u:p@host:1"], ["--discovery-proxy", "http://xxxxx@host:1"]),
        (["--discovery-proxy", "u:p@host:1"], ["--discovery-proxy", "xxxxx@host:1"]),
    ],
)
def test_secrets_are_hidden(given: list[str], shown: list[str]) -> None:
    assert without_secrets(given) == shown


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("http://user:pass@host:1", "http://xxxxx@host:1"),
        (
            "a=http://h:1,b=https://u:p@[::1]:2,c=http://h:3",
            "a=http://h:1,b=https://xxxxx@[::1]:2,c=http://h:3",
        ),
        ('parse "http://u:p/a ss@w@host": invalid', 'parse "http://xxxxx@host": invalid'),
        ("http://host/a read unix @", "http://host/a read unix @"),
        ("mail a@b http://host", "mail a@b http://host"),
    ],
)
def test_credentials_in_urls_are_hidden(text: str, shown: str) -> None:
    assert without_credentials(text) == shown


@given(st.text(), st.text(alphabet=st.characters(exclude_characters="@"), min_size=1))
def test_no_password_remains_in_a_url(before: str, password: str) -> None:
    shown = without_credentials(f"{before} http://user:{password}@host")
    assert shown.endswith("://xxxxx@host")


@pytest.mark.long
@pytest.mark.timeout(60)
def test_redaction_takes_linear_time() -> None:
    """The steps of a regular expression cannot be counted, but a quadratic one would hang on these texts."""
    schemes, word = "://" * 50_000, "a" * 3_000_000
    for text in (f"{schemes}{word}@", f"@{schemes}{word}", "://" + "@" * 1_000_000, f"{word}://@"):
        assert len(without_credentials(text)) == len(text)


def test_a_member_reveals_no_secret(tmp_path: Path) -> None:
    """Check its log, metrics and responses, for each way to pass the secret."""
    environment = {
        "ETCD_DISCOVERY_PASSWORD": "s3cret",
        "ETCD_ROOT_PASSWORD": "s3cret",
        "ETCD_INITIAL_CLUSTER_TOKEN": "http://user:s3cret@origin:1",
    }
    flags = ["--discovery-user=user:s3cret", "--cors=http://user:s3cret@origin:1"]
    with Member(process.kvorum(), tmp_path / "x.etcd", flags=flags, env=environment) as member:
        answers = [
            http_ask(method, f"http://127.0.0.1:{member.client_port}{path}")[1]
            for method, path in (
                ("GET", "/metrics"), ("GET", "/version"), ("GET", "/v2/members"), ("OPTIONS", "/health"),
                ("GET", "/v2/stats/self"), ("POST", "/v2/members"), ("GET", "/debug/vars"),
            )
        ]  # fmt: skip
        member.stop()
        assert not [line for line in (*member.log_lines, *map(repr, answers)) if "s3cret" in line]


@pytest.mark.long
@pytest.mark.parametrize(
    "url",
    [
        "http://user:s3cret@host",
        "http://user:s3cret/@host:1",
        "ftp://user:s3cret@h:1",
        "http://u:s3cret,x@h:1",
    ],
)
def test_a_refused_setting_is_shown_without_its_secret(url: str) -> None:
    for arguments, variable in (([f"--listen-client-urls={url}"], ""), ([], url)):
        done = subprocess.run(
            [sys.executable, "-m", "kvorum.main", *arguments],
            env={**os.environ, **({"ETCD_LISTEN_CLIENT_URLS": variable} if variable else {})},
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode
        assert "invalid value" in done.stderr
        assert "s3cret" not in done.stderr


def test_the_name_of_a_socket_is_not_taken_for_a_password() -> None:
    urls = FLAGS["listen-client-urls"].parse("http://127.0.0.1:1,unix:/run/etcd@1.socket")
    assert isinstance(urls, tuple)
    assert str(urls[1]) == "unix:///run/etcd@1.socket"
    with pytest.raises(ValueError, match="host:port"):
        FLAGS["listen-client-urls"].parse("http://no-port,unix:/run/etcd@1.socket")


@pytest.mark.parametrize(
    ("variables", "last_line"),
    [
        ({"DISCOVERY": "http://u:s3cret@127.0.0.1:1/t"}, "retry connecting"),
        ({"DISCOVERY": "http://u:s3cret/x@127.0.0.1:1/t"}, "invalid port"),
        (
            {"DISCOVERY": "http://127.0.0.1:1/t", "DISCOVERY_PROXY": "u:s3cret@127.0.0.1:1"},
            "retry connecting",
        ),
        ({"DISCOVERY": "http://127.0.0.1:1/t", "DISCOVERY_PROXY": "u:s3cret@host:port"}, "do not reuse"),
        ({"DISCOVERY_TOKEN": "t", "DISCOVERY_ENDPOINTS": "http://u:s3cret@127.0.0.1:1"}, "discovery failed"),
        ({"DISCOVERY_TOKEN": "t", "DISCOVERY_ENDPOINTS": "u:s3cret@127.0.0.1:1"}, "discovery failed"),
    ],
)
def test_a_failed_discovery_reveals_no_secret(
    tmp_path: Path, variables: dict[str, str], last_line: str
) -> None:
    environment = {f"ETCD_{name}": value for name, value in variables.items()}
    with closing(Member(process.kvorum(), tmp_path / "x.etcd", env=environment)) as member:
        member.initial_cluster = ""
        member.start(wait=False).wait_log(last_line)
        assert not [line for line in member.log_lines if "s3cret" in line]
