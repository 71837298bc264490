"""Flags that etcd has renamed or removed, or that Kvorum does not need, do what the reference says."""

import pytest

from kvorum.config.feature_gates import FeatureGates
from kvorum.config.flags import FlagError
from tests.config.test_config import read


@pytest.mark.parametrize(
    "flag",
    [
        "--experimental-auto-compaction-retention=3",
        "--experimental-backend-bbolt-freelist-type=array",
        "--experimental-bootstrap-defrag-threshold-megabytes=7",
        "--experimental-compaction-sleep-interval=7ms",
        "--experimental-distributed-tracing-address=127.0.0.1:7",
        "--experimental-distributed-tracing-instance-id=seven",
        "--experimental-distributed-tracing-sampling-rate=7",
        "--experimental-distributed-tracing-service-name=seven",
        "--experimental-downgrade-check-time=7s",
        "--experimental-enable-distributed-tracing=true",
        "--experimental-memory-mlock=true",
        "--experimental-peer-skip-client-san-verification=true",
        "--experimental-warning-apply-duration=7s",
    ],
)
def test_an_experimental_flag_sets_its_successor(flag: str) -> None:
    successor = flag.replace("experimental-", "")
    name = successor[2:].partition("=")[0]
    assert read(flag).values[name] == read(successor).values[name] != read().values[name]


@pytest.mark.parametrize(
    ("flag", "gate"),
    [
        ("--experimental-enable-lease-checkpoint", "LeaseCheckpoint"),
        ("--experimental-stop-grpc-service-on-defrag", "StopGRPCServiceOnDefrag"),
        ("--experimental-txn-mode-write-with-shared-buffer", "TxnModeWriteWithSharedBuffer"),
    ],
)
@pytest.mark.parametrize("is_on", [True, False])
def test_an_experimental_flag_sets_its_gate(flag: str, gate: str, is_on: bool) -> None:
    assert FeatureGates(read(f"{flag}={is_on}").feature_gates).is_enabled(gate) is is_on


@pytest.mark.parametrize(
    "flag",
    [
        "--downgrade-check-time=7s",
        "--experimental-v3demo",
        "--experimental-wait-cluster-ready-timeout=7s",
        "--next-cluster-version-compatible",
        "--raft-write-timeout=7s",
    ],
)
def test_a_flag_without_effect_is_accepted(flag: str) -> None:
    config = read(flag)
    config.validate()
    assert list(config.sources.values()) == [f"flag {flag.partition('=')[0]}"]


@pytest.mark.parametrize(
    ("flag", "successor"),
    [
        ("--peer-ca-file=ca", "--peer-trusted-ca-file"),
        ("--experimental-gRPC-addr=:7", "--listen-client-urls"),
    ],
)
def test_a_removed_flag_names_its_successor(flag: str, successor: str) -> None:
    with pytest.raises(FlagError, match=successor):
        read(flag).validate()
