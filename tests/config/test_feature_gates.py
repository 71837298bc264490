"""``--feature-gates``: names, values, groups, and the older flags, with the texts of etcd 3.6 and 3.7."""

from pathlib import Path

import pytest

from kvorum.config.feature_gates import GATES, FeatureGates
from kvorum.config.flag_support import GATES_WITHOUT_EFFECT
from kvorum.config.flags import FlagError
from kvorum.config.settings import Config, ConfigError
from kvorum.config.sources import load
from kvorum.member.start.advertised_urls import choose_local_address
from kvorum.telemetry.logging import Logger
from tests.api.http.test_endpoints import ask
from tests.support import process
from tests.support.process import Member


def read(*arguments: str, environment: dict[str, str] | None = None, file: str = "") -> Config:
    config = load(arguments, environment or {}, Logger([]), read_file=lambda _: file.encode())
    config.validate()
    return config


def enabled(*arguments: str) -> set[str]:
    features = read(*arguments).features
    return {name for name in GATES if features.is_enabled(name)}


def test_names_and_groups() -> None:
    defaults = {"FastLeaseKeepAlive", "TxnModeWriteWithSharedBuffer"}
    alphas = {name for name, gate in GATES.items() if gate.stage == "ALPHA"}
    assert enabled() == defaults
    assert enabled("--feature-gates=") == defaults
    assert enabled("--feature-gates= InitialCorruptCheck = T ,,") == defaults | {"InitialCorruptCheck"}
    assert enabled("--feature-gates=AllAlpha=true,PriorityRequest=0") == defaults | alphas - {
        "PriorityRequest"
    }
    assert enabled("--feature-gates=AllBeta=false") == set()
    # A repeated flag adds to the earlier ones.
    twice = enabled("--feature-gates=CompactHashCheck=true,AllBeta=false", "--feature-gates=AllBeta=true")
    assert twice == {"AllBeta", "CompactHashCheck"} | defaults


def test_the_log_shows_what_was_set() -> None:
    text = str(FeatureGates(("TxnModeWriteWithSharedBuffer=true", "AllBeta=false")))
    assert text == "AllBeta=false,FastLeaseKeepAlive=false,TxnModeWriteWithSharedBuffer=true"
    assert not str(FeatureGates())


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("Nonsense=true", "unrecognized feature gate: Nonsense"),
        ("InitialCorruptCheck", "missing bool value for InitialCorruptCheck"),
        (
            "InitialCorruptCheck=yes",
            'invalid value of InitialCorruptCheck=yes, err: strconv.ParseBool: parsing "yes": invalid syntax',
        ),
    ],
)
def test_errors(text: str, problem: str) -> None:
    with pytest.raises(FlagError) as flag:
        read(f"--feature-gates={text}")
    assert str(flag.value) == f'invalid value "{text}" for flag -feature-gates: {problem}'
    with pytest.raises(ConfigError) as variable:
        read(environment={"ETCD_FEATURE_GATES": text})
    assert str(variable.value) == f'invalid value "{text}" for ETCD_FEATURE_GATES: {problem}'
    with pytest.raises(ConfigError) as file:
        read("--config-file=x", file=f"feature-gates: {text}")
    assert str(file.value) == f"feature-gates must be Name=true or Name=false, separated by commas: {problem}"


def test_a_file_has_the_same_form() -> None:
    features = read("--config-file=x", file="feature-gates: InitialCorruptCheck=true,AllBeta=false").features
    assert features.is_enabled("InitialCorruptCheck")
    assert not features.is_enabled("FastLeaseKeepAlive")


def test_older_flags_set_their_gates() -> None:
    assert "InitialCorruptCheck" in enabled("--experimental-initial-corrupt-check=true")
    assert "CompactHashCheck" in enabled("--experimental-compact-hash-check-enabled")
    assert "InitialCorruptCheck" in enabled(
        "--experimental-initial-corrupt-check", "--feature-gates=CompactHashCheck=true"
    )
    with pytest.raises(ConfigError) as caught:
        read("--experimental-initial-corrupt-check", "--feature-gates=InitialCorruptCheck=false")
    assert str(caught.value) == (
        "cannot specify both flags: --experimental-initial-corrupt-check=true and"
        " --feature-gates=InitialCorruptCheck=false at the same time, please just use"
        " --feature-gates=InitialCorruptCheck=false"
    )


def test_gates_without_effect_are_reported() -> None:
    config = read("--feature-gates=PriorityRequest=true,FastLeaseKeepAlive=true,InitialCorruptCheck=true")
    reason = GATES_WITHOUT_EFFECT["PriorityRequest"]
    assert config.without_effect() == {"feature-gates=PriorityRequest=true": reason}
    assert set(GATES_WITHOUT_EFFECT) < set(GATES)


@pytest.mark.parametrize(
    ("urls", "address"),
    [
        ("http://127.0.0.1:1,http://name:1,http://0.0.0.0:1,http://10.1.2.3:1,http://10.1.2.4:1", "10.1.2.3"),
        ("http://[::1]:1,http://[fd00::1]:1", "fd00::1"),
        ("http://localhost:1", ""),
    ],
)
def test_the_first_address_that_others_can_reach(urls: str, address: str) -> None:
    advertised = f"--initial-advertise-peer-urls={urls}"
    config = load([advertised, "--feature-gates=SetMemberLocalAddr=true"], {}, Logger([]))
    assert choose_local_address(config, Logger([])) == address
    assert not choose_local_address(load([advertised], {}, Logger([])), Logger([]))


def test_a_member_shows_its_gates(tmp_path: Path) -> None:
    flags = ["--feature-gates=SetMemberLocalAddr=true,AllBeta=false"]
    with Member(process.kvorum(), tmp_path / "x.etcd", flags=flags) as member:
        records = {record["msg"]: record for record in member.log_records()}
        shown = "AllBeta=false,FastLeaseKeepAlive=false,SetMemberLocalAddr=true"
        assert records["starting an etcd server"]["feature-gates"].startswith(shown)
        assert "unable to set a member local address due to lack of suitable local addresses" in records
        page = ask(int(member.endpoint.rpartition(":")[2]), "/metrics")[2].decode()
    assert 'etcd_server_feature_enabled{name="SetMemberLocalAddr",stage="ALPHA"} 1' in page
    assert 'etcd_server_feature_enabled{name="FastLeaseKeepAlive",stage="BETA"} 0' in page
