"""``kvorum --check-config``."""

import re
from contextlib import suppress
from types import SimpleNamespace

import pytest

from kvorum.config.flag_table import FLAGS
from kvorum.config.settings import ConfigError
from kvorum.config.sources import load
from kvorum.telemetry.logging import Logger
from tests.config.test_like_etcd import run
from tests.support.certificates import DAY, Authority
from tests.system.docs.guides.reader import follow
from tests.system.docs.pages import page, page_commands


def check(folder, *flags, **variables):
    """Return the process and its settings. No file may appear."""
    before = set(folder.rglob("*"))
    done = run(["kvorum", "--check-config", *flags], folder, **variables)
    assert set(folder.rglob("*")) == before
    return done, {" ".join(line.split()) for line in done.stdout.splitlines()}


def secure(member):
    """Return flags for TLS on the port of a running member, which nothing else can bind."""
    return [f"--{kind}-client-urls=https://{member.endpoint}" for kind in ("listen", "advertise")]


def test_each_setting_has_its_source(kvorum, tmp_path_factory):
    flags = ["--auto-tls", "--peer-auto-tls", "--log-outputs=log", "--experimental-max-learners=2"]
    folder = tmp_path_factory.mktemp("empty")
    done, settings = check(folder, *flags, *secure(kvorum), ETCD_NAME="a", ETCD_LOGLEVEL="x")
    assert done.returncode == 0, done.stderr
    assert settings >= {
        'name: "a" # variable ETCD_NAME',
        'data-dir: "a.etcd" # derived from other settings',
        "max-learners: 2 # flag --experimental-max-learners",
        "backend-batch-interval: 1s # default",
        "enable-v2: true # default",
    }
    assert "nearest-variable: ETCD_LOG_LEVEL" in done.stderr


def test_comments_and_quotes_are_kept_and_named_without_their_values(tmp_path):
    stray = {
        "ETCD_ARCHIVE_URL": f"file://{tmp_path}/kvorum  # on NFS",
        "ETCD_DATA_DIR": "data#after a closing quote",
        "ETCD_INITIAL_CLUSTER_TOKEN": "token\r",
        "ETCD_DISCOVERY_PASSWORD": "'hunter2'",
        "AWS_SECRET_ACCESS_KEY": "hunter2 ; old",
    }
    done, settings = check(tmp_path, '--name="a"', ETCD_DISCOVERY_USER="me:hunter2#'", **stray)
    assert done.returncode == 0, done.stderr
    assert {*re.findall(r"warning: \w+ (\S+) .* part of the value", done.stderr)} == {*stray, "--name"}
    assert 'data-dir: "data#after a closing quote" # variable ETCD_DATA_DIR' in settings
    assert "hunter2" not in done.stdout + done.stderr


@pytest.mark.parametrize("form", ["{}", "{}  # why", '"{}"'])
def test_each_variable_with_a_comment_or_quotes_is_named_even_if_it_is_refused(form):
    variables = {flag.environment: form.format(flag.default or "a") for flag in FLAGS.values()}
    del variables["ETCD_CONFIG_FILE"]
    lines = []
    with suppress(ConfigError):
        load([], variables, Logger([SimpleNamespace(write=lambda _, line: lines.append(line))], sample=False))
    named = re.findall(r"variable (\w+) .* part of the value", b"\n".join(lines).decode())
    assert named == ([] if form == "{}" else list(variables))


def test_the_flags_of_self_repair_are_explained(tmp_path):
    members = "--initial-cluster=default=http://localhost:2380,b=http://b:2380"
    done, _ = check(tmp_path, members, "--auto-join", "--auto-repair", "--auto-remove-after=1h")
    *_, joins, repairs, removes, verdict = done.stderr.splitlines()
    assert (done.returncode, verdict) == (0, "the configuration is valid")
    assert "joins the cluster of b." in joins
    assert "default.etcd/set-aside" in repairs
    assert "unreachable for 1h0m0s" in removes


def test_the_check_says_what_it_has_read(tmp_path):
    (tmp_path / "f").write_text("name: a")
    done, _ = check(tmp_path, "--experimental-max-learners=2", ETCD_NAME="a", ETCD_DATA_DIR="d", ETCD_OWN="x")
    assert "checking 1 setting from flags and 2 settings from ETCD_ variables;" in done.stderr
    done, _ = check(tmp_path, "--config-file=f", ETCD_NAME="b")
    assert "checking 1 setting from the file f," in done.stderr
    done, _ = check(tmp_path)
    assert (done.returncode, "valid" in done.stderr) == (0, False)
    assert done.stderr.splitlines()[-1].startswith("no settings were given")


@pytest.mark.long
@pytest.mark.parametrize(
    "flags",
    [
        "{pair} --listen-client-urls={url} --trusted-ca-file=empty",
        "{pair} --listen-client-urls={url} --trusted-ca-file=authority.pem --client-crl-file=empty",
        "--auto-tls --listen-client-urls={url} --trusted-ca-file=empty",
        "--peer-auto-tls --listen-peer-urls={url} --peer-trusted-ca-file=empty",
        "--peer-cert-file=own.pem --peer-key-file=own-key.pem --peer-trusted-ca-file=empty",
        "--discovery-endpoints={url} --discovery-token=a --discovery-cacert=empty",
    ],
)
def test_an_empty_file_of_authorities_or_revocations_is_an_error(flags, tmp_path):
    Authority(tmp_path).issue("own")
    (tmp_path / "empty").touch()
    flags = flags.format(pair="--cert-file=own.pem --key-file=own-key.pem", url="https://127.0.0.1:1")
    done, _ = check(tmp_path, *flags.split(), "--advertise-client-urls=https://127.0.0.1:1")
    assert (done.returncode, done.stderr.splitlines()[-1]) == (1, "error: empty: the file is empty")


@pytest.mark.slow
@pytest.mark.guide
def test_the_command_of_the_upgrade_guide_checks_what_the_service_gets(tmp_path):
    commands = page_commands(page("docs/operating/upgrade.md"))
    (command,) = (one.text for one in commands if "--check-config" in one.text)
    steps = f"""# Check
<!-- given hosts -->
```console
[host1]# ln -s /mnt/late /etc/kvorum/kvorum.env; {command}; rm /etc/kvorum/kvorum.env
error: cannot read the settings of kvorum.service: ...
[host1]# echo 'ETCD_MAX_TXN_OPS=256' >/etc/kvorum/kvorum.env
[host1]# {command.replace(">/dev/null", "2>&1 | grep -E '^(name:|data-dir:|max-txn-ops:|note: checking)'")}
name: "host1" ...# variable ETCD_NAME
data-dir: "/var/lib/kvorum/data" ...# variable ETCD_DATA_DIR
max-txn-ops: 256 ...# variable ETCD_MAX_TXN_OPS
note: checking 0 settings from flags and ...
[host1]# echo 'ETCD_MAX_TXN_OPS=256 # a shell would drop this' >/etc/kvorum/kvorum.env
[host1]# {command}
...error: invalid value ... for ETCD_MAX_TXN_OPS...
```
"""
    follow("check", steps, tmp_path)


def test_secrets_are_hidden(tmp_path):
    (tmp_path / "f").write_text(
        "advertise-client-urls: http://u:sesame@127.0.0.1:1\n"
        "discovery-config: {token: t, client: {endpoints: ['u:sesame@127.0.0.1:1'],"
        " auth: {username: 'u:sesame', password: sesame, token: sesame, password:sesame}}}"
    )
    done, settings = check(tmp_path, "--config-file=f")
    assert 'discovery-password: "<hidden>" # key discovery-config.client.auth.password' in settings
    assert "sesame" not in done.stdout + done.stderr


def test_certificates_are_checked(kvorum, tmp_path_factory):
    authority = Authority(tmp_path_factory.mktemp("ca"))
    good, old = authority.issue("good"), authority.issue("old", begins=-2 * DAY, ends=-DAY)
    for cert, key, code, said in [
        (good.cert, good.key, 0, "is valid"),
        (good.cert, old.key, 1, "does not match"),
        (old.cert, old.key, 1, "expired"),
        ("gone.pem", good.key, 1, "gone.pem"),
    ]:
        done, _ = check(authority.directory, *secure(kvorum), f"--cert-file={cert}", f"--key-file={key}")
        assert (done.returncode, said in done.stderr.splitlines()[-1]) == (code, True), done.stderr


@pytest.mark.parametrize(
    "flag",
    ["--election-timeout=1", "--log-format=x", "--initial-cluster=b=http://127.0.0.1:1", "--config-file=gone",
     "--auto-remove-after=1s",
     "--auth-token=jwt,sign-method=RS256,priv-key=gone"],
)  # fmt: skip
def test_what_prevents_a_start_is_an_error(flag, tmp_path):
    done, _ = check(tmp_path, flag)
    assert (done.returncode, done.stderr.splitlines()[-1][:7]) == (1, "error: ")
