"""Clients choose the label of their version, so its size and number need limits."""

from kvorum.net.grpc.call_counters import CLIENT_VERSION_LABELS, RpcCounters


def test_long_and_further_versions_share_a_label() -> None:
    counters = RpcCounters()
    counters.client("x" * 60_000)
    assert list(counters.clients) == ["others"]
    for number in range(100):
        counters.client(f"3.{number}")
    assert len(counters.clients) == CLIENT_VERSION_LABELS
