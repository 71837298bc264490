"""Files and environments with which a release of etcd starts give the same settings."""

import csv
import json
from pathlib import Path
from urllib.request import urlopen

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from kvorum.base.duration import MINUTE
from kvorum.config.flags import FlagError
from kvorum.config.keys import KEYS, KEYS_WITHOUT_EFFECT
from kvorum.config.settings import ConfigError
from kvorum.config.sources import load
from kvorum.telemetry.logging import Logger
from tests.config.test_config import Lines
from tests.support import process
from tests.support.certificates import Authority
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member

pytestmark = pytest.mark.long

with (Path(__file__).parents[2] / "tests" / "facts" / "config_keys.csv").open() as facts:
    TYPES = {row["key"]: row["type"] for row in csv.DictReader(facts)}


def read(text=None, *, flags=(), environment=None):
    """Return the configuration and its warnings."""
    lines = Lines()
    arguments = flags if text is None else ["--config-file=f"]
    config = load(arguments, environment or {}, Logger([lines]), read_file=lambda _: text.encode())
    return config, [line for line in lines.lines if line["level"] == "warn"]


def with_file(program, folder, text, encoding="utf-8", **options):
    """Return a member that reads its addresses and the text from a file."""
    path = folder / "member.yml"
    member = Member(program, folder / "data", flags=[f"--config-file={path}"], name="m", **options)
    head = f"name: m\ndata-dir: {member.data_dir}\n"
    head += f"listen-client-urls: {member.url}\nadvertise-client-urls: {member.url}\n"
    head += f"listen-peer-urls: {member.peer_url}\ninitial-advertise-peer-urls: {member.peer_url}\n"
    path.write_text(head + text, encoding)
    return member


def test_each_field_of_etcds_structs_sets_a_setting():
    texts = {
        "proxy": "on",
        "discovery-fallback": "proxy",
        "v2-deprecation": "gone",
        "feature-gates": "AllBeta=1",
    }
    samples = {"bool": True, "[]string": ["a"], "string": "http://127.0.0.1:7"}
    for key in TYPES.keys() - {*KEYS_WITHOUT_EFFECT, "experimental-enable-v2v3"}:
        document = texts.get(key, samples.get(TYPES[key], 7_000_000))
        for part in reversed(key.split(".")):
            document = {part: document}
        config, warnings = read(json.dumps(document, indent="\t"))
        assert config.sources[KEYS[key]] == f"key {key}"
        assert not [line for line in warnings if "key" in line]


AS_TYPED = """\
quota-backend-bytes: 8e9\t# aligned
max-request-bytes:\t2_000_000.0\t
snapshot-count: 0o17
pre-vote: n
Initial-Cluster-Token: 12:30
max-wals: 3
mine: &mine {max-wals: 010, other: !vault x}
<<: *mine
cors: ''
host-whitelist: ""
log-level: INFO
log-output: default
log-package-levels: etcdserver=INFO
log-rotation-config-json: ''
proxy: off
discovery-fallback: ''
v2-deprecation: later
ca-file: gone.pem
version: 3.7
---
snapshot-count: 1
"""


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("program", [process.etcd37, process.kvorum])
def test_yaml_as_people_type_it(program, encoding, tmp_path):
    with with_file(program(), tmp_path, AS_TYPED, encoding) as member:
        logged = json.loads(member.wait_log('"snapshot-catchup-entries"'))
    logged.setdefault("quota-backend-bytes", logged.get("quota-size-bytes"))  # its name in etcd 3.5
    expected = {
        "quota-backend-bytes": 8_000_000_000, "max-request-bytes": 2_000_000, "snapshot-count": 15,
        "pre-vote": False, "initial-cluster-token": "12:30", "max-wals": 8, "cors": ["*"],
        "host-whitelist": ["*"],
    }  # fmt: skip
    assert {name: logged[name] for name in expected} == expected


LEFTOVERS = {
    "ETCD_LOG_PACKAGE_LEVELS": "etcdserver=INFO", "ETCD_CA_FILE": "gone.pem", "ETCD_DEBUG": "no",
    "ETCD_PROXY": "False", "ETCD_EXPERIMENTAL_ENABLE_V2V3": "v2/", "ETCD_LOG_LEVEL": "Info",
    "ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK": "true", "ETCD_FEATURE_GATES": "InitialCorruptCheck=true",
}  # fmt: skip
OF_3_4 = {"ETCD_LOGGER": "capnslog", "ETCD_LOG_OUTPUT": "default", "ETCD_LOG_PACKAGE_LEVELS": "raft=INFO"}


@pytest.mark.parametrize("program", [process.etcd37, process.kvorum])
def test_leftover_variables_do_not_prevent_a_start(program, tmp_path):
    member = Member(program(), tmp_path / "data", env=LEFTOVERS)
    member.env["ETCD_DISCOVERY"] = f"{member.url}/gone"
    member.flags = (f"--listen-client-urls={member.url},{member.url}",)
    with member:
        assert any("ETCD_CA_FILE" in line and '"warn"' in line for line in member.log_lines)


def test_the_log_settings_of_etcd_3_4():
    config, _ = read(environment=OF_3_4)
    config.validate()
    config.log_settings()
    assert set(config.without_effect()) == {"logger", "log-package-levels"}
    assert read("log-output: [stdout]")[0].log_outputs == ("stdout",)


@pytest.mark.parametrize("program", [process.etcd37, process.kvorum])
def test_the_discovery_section_is_used(program, kvorum, tmp_path):
    text = f"discovery-config: {{token: t, client: {{endpoints: ['{kvorum.url}']}}}}\n"
    text += "initial-cluster: default=http://localhost:2380"  # the default counts as not set
    with Client(kvorum.endpoint) as registry:
        registry.put(b"/_etcd/registry/t/_config/size", b"1")
    with with_file(program(), tmp_path, text) as member:
        registered = Etcdctl(kvorum.endpoint).run("get", "--prefix", "/_etcd/registry/t/members").stdout
        assert f"m={member.peer_url}" in registered


@pytest.mark.parametrize("program", [process.etcd37, process.kvorum])
def test_discovery_with_tls_and_a_token(program, tmp_path):
    authority = Authority(tmp_path / "ca")
    pair = authority.issue("registry")
    registry = Member(process.kvorum(), tmp_path / "registry")
    secure_url = f"https://127.0.0.1:{process.free_port()}"
    registry.flags = (
        f"--listen-client-urls={registry.url},{secure_url}",
        f"--cert-file={pair.cert}",
        f"--key-file={pair.key}",
        "--bcrypt-cost=4",
    )
    with registry:
        ctl = Etcdctl(registry.endpoint)
        ctl.run("put", "/_etcd/registry/t/_config/size", "1")
        ctl.run("user", "add", "root:secret")
        ctl.run("auth", "enable")
        login = b'{"name":"root","password":"secret"}'
        with urlopen(f"{registry.url}/v3/auth/authenticate", login, timeout=30) as response:
            token = json.load(response)["token"]
        secure = {"cacert": str(authority.path), "server-name": "not-checked"}
        client = {"endpoints": [secure_url], "secure": secure, "auth": {"token": token}}
        text = f"discovery-config: {{token: t, client: {json.dumps(client)}}}"
        with with_file(program(), tmp_path, text) as member:
            assert member.peer_url in ctl.run("--user=root:secret", "get", "--prefix", "/").stdout


@pytest.mark.parametrize("program", [process.etcd37, process.kvorum])
def test_a_file_restricts_client_certificates(program, tmp_path):
    authority = Authority(tmp_path / "ca")
    good, revoked, other = (authority.issue(name) for name in ("good", "revoked", "other"))
    text = (
        f"client-transport-security: {{cert-file: {good.cert}, key-file: {good.key}, client-cert-auth: y,"
        f" trusted-ca-file: {authority.path}, allowed-cn: [good, revoked]}}\n"
        f"ClientTLSInfo: {{CRLFile: {authority.revoke([revoked], Encoding.DER, 'list')}}}"
    )

    def is_admitted(pair):
        try:
            with urlopen(f"{member.url}/version", context=authority.context(pair), timeout=30):
                return True
        except OSError:
            return False

    with with_file(program(), tmp_path, text, client_scheme="https") as member:
        assert [is_admitted(pair) for pair in (revoked, other, good)] == [False, False, True]


@pytest.mark.parametrize("text", ["010", "1e3", "1.10", "0x1f", "no", "1_0"])
def test_text_stays_as_typed(text):
    assert read(f"name: {text}")[0].name == text


def test_empty_values_and_zeros_leave_the_defaults():
    """A given ``cors`` or ``host-whitelist`` would admit browsers."""
    config, _ = read("{cors: '', host-whitelist: '', snapshot-count: 0, backend-batch-limit: 0, enable-v2: }")
    assert config.sources.keys() == {"config-file"}
    assert read("enable-v2: true")[0].is_given("enable-v2")
    assert read(environment={"ETCD_ENABLE_V2": "true"})[0].is_given("enable-v2")


@pytest.mark.parametrize(
    ("text", "nearest"),
    [
        ("nmae: x", "name"),
        ("ETCD_LOG_LEVEL: x", "log-level"),
        ("peer-transport-security: {certfile: ''}", "peer-transport-security.cert-file"),
        ("peer-transport-security: {log-level: x}", "log-level"),
        ("discovery-config: {endpoints: [x]}", "discovery-config.client.endpoints"),
    ],
)
def test_an_unknown_key_gets_the_nearest_known_one(text, nearest):
    assert [line["nearest-key"] for line in read(text)[1]] == [nearest]


def test_a_key_outside_its_section_counts_with_a_warning():
    config, warnings = read("cert-file: b\nkey-file: c\nclient-transport-security: {cert-file: a}")
    assert (config.cert_file, config.key_file) == ("a", "c")
    assert warnings[0]["key-of-etcd"] == "client-transport-security.cert-file"


@pytest.mark.parametrize(
    "line",
    [
        "heartbeat-interval: 200",
        "quota-backend-bytes: 8e9",
        "max-wals: 010",
        "pre-vote: false",
        "client-cert-auth: Yes",
        "grpc-keepalive-timeout: 3000000000",
        "grpc-keepalive-timeout: 3s",
    ],
)
def test_quotes_do_not_change_a_number_or_a_boolean(line):
    key, value = line.split(": ")
    assert read(f'{key}: "{value}"')[0].values == read(line)[0].values != read("")[0].values


def test_a_removed_key_with_quotes_has_no_effect_as_in_the_only_etcd_that_starts_with_it():
    config, warnings = read("enable-v2: 'true'")
    assert not config.is_given("enable-v2")
    assert "in quotes" in warnings[0]["reason"]


def test_what_would_change_the_meaning_is_refused():
    with pytest.raises(ConfigError, match="max-wals must be a whole number"):
        read("max-wals: 1.5")
    with pytest.raises(ConfigError, match="client-cert-auth must be true or false"):
        read("client-cert-auth: ''")
    with pytest.raises(FlagError, match="v2v3 cannot be used"):
        read("{enable-v2: true, experimental-enable-v2v3: v2}")[0].validate()


@pytest.mark.parametrize(
    ("flag", "warning"),
    [
        ("--compact-hash-check-time=0", "using the default"),
        ("--experimental-compact-hash-check-time=-1s", "using the default"),
        ("--compaction-batch-limit=-1", "using the default"),
        ("--experimental-enable-lease-checkpoint-persist", "has no effect without"),
    ],
)
def test_harmless_mistakes_get_a_warning(flag, warning):
    config, warnings = read(flags=[flag])
    config.validate()
    assert (config.compact_hash_check_time, config.compaction_batch_limit) == (MINUTE, 1000)
    assert warning in warnings[-1]["msg"]


@pytest.mark.parametrize(("text", "folder"), [("name: 010", "8.etcd"), ("data-dir: no", "false")])
def test_a_member_does_not_start_empty_beside_its_data(text, folder, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / folder / "member").mkdir(parents=True)
    with pytest.raises(ConfigError, match=f'data-dir: "{folder}"'):
        read(text)
    assert read(f'{text}\ndata-dir: "{folder}"')[0].data_dir == folder


@pytest.mark.parametrize("key", ["archive-retention", "auto-remove-after", "scrub-interval"])
@pytest.mark.parametrize("number", ["7", '"7"', "604800000", "7.5"])
def test_a_duration_of_kvorum_needs_a_unit_as_in_a_flag(key, number):
    with pytest.raises(ConfigError, match=f"{key} must be a duration"):
        read(f"{key}: {number}")
    assert read(f"{key}: 0")[0].values[key] == 0


@pytest.mark.parametrize("number", [1, 7200, 999_999, -5])
def test_a_duration_of_etcd_has_its_default_if_it_is_absurd_as_nanoseconds(number):
    config, (warning,) = read(f"grpc-keepalive-interval: {number}")
    assert config.grpc_keepalive_interval == 120 * MINUTE
    assert f"would be {number} nanoseconds; write a unit" in warning["reason"]
    for text, value in (("0", 0), ("1000000", 1_000_000), ("7us", 7000)):
        assert read(f"grpc-keepalive-interval: {text}")[0].values["grpc-keepalive-interval"] == value


@pytest.mark.parametrize(
    "text",
    [
        "data-dir: ${STATE}/etcd",
        "wal-dir: /mnt/${NAME}",
        "name: ${HOSTNAME}",
        "archive-url: s3://backups/${CLUSTER}",
    ],
)
def test_an_unexpanded_variable_is_refused_where_a_new_member_would_put_data(text, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    config, _ = read(text)
    with pytest.raises(ConfigError, match=r"contains \$\{[A-Z]+\}, which nothing has expanded"):
        config.validate()
    config.member_path.mkdir(parents=True)
    config.validate()
