"""kvorumctl with endpoints of two clusters."""

import pytest

from kvorum.client import Client, limits
from tests.client.asynchronous import SECONDS
from tests.client.root import enable_root
from tests.support import process
from tests.support.process import Member

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    """Wait for each answer, also on a busy machine."""
    monkeypatch.setattr(limits, "COMPARISON_SECONDS", SECONDS)
    monkeypatch.setattr(limits, "CLUSTER_ID_SECONDS", SECONDS)


@pytest.fixture(
    scope="module", params=[False, pytest.param(True, marks=pytest.mark.slow)], ids=["open", "with users"]
)
def mixed(request, tmp_path_factory):
    """The flags for two clusters of one member, and their IDs by endpoint."""
    folder = tmp_path_factory.mktemp("mixed")
    with Member(process.kvorum(), folder / "a") as first, Member(process.kvorum(), folder / "b") as second:
        ids = {}
        for member in (first, second):
            with Client(member.endpoint) as client:
                ids[member.endpoint] = client.maintenance.status().cluster_id
            if request.param:
                enable_root(member.endpoint)
        flags = [f"--endpoints={','.join(ids)}", f"--command-timeout={SECONDS}s"]
        yield [*flags, *["--user=root:secret"] * request.param], ids


@pytest.mark.parametrize(
    "command",
    ["put a 1", "get a", "watch a", "lock a", "elect a b", "elect -l a", "lease keep-alive 1", "member list"],
)
def test_a_command_names_the_endpoints_and_their_clusters(mixed, kvorumctl, command):
    flags, ids = mixed
    done = kvorumctl(*flags, *command.split())
    assert done.status
    for endpoint, number in ids.items():
        assert f"cluster ID {number:x} at {endpoint}" in done.error[-1]
        assert not kvorumctl(*flags[1:], f"--endpoints={endpoint}", "get", "--prefix", "").stdout


@pytest.mark.parametrize("command", ["status", "health", "hashkv"])
def test_the_endpoint_commands_show_each_endpoint(mixed, kvorumctl, command):
    flags, ids = mixed
    for more in ([], ["--cluster"]):
        done = kvorumctl(*flags, "endpoint", command, *more)
        assert done.status == 0
        assert all(endpoint in done.stdout.decode() + "".join(done.error) for endpoint in ids)


def test_the_doctor_gives_its_own_finding(mixed, kvorumctl):
    done = kvorumctl(*mixed[0], "doctor")
    assert b"ACTION" in done.stdout
    assert "check the members' --initial-cluster" not in done.stdout.decode() + "".join(done.error)
