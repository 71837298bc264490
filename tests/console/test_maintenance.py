"""Changes of the members, compaction, defragmentation, alarms and snapshots."""

import json
import subprocess
from collections.abc import Callable
from http.client import IncompleteRead
from pathlib import Path

import pytest

from kvorum import errors
from kvorum.client import Client, CompactedError
from kvorum.client.errors import error_of
from kvorum.cluster.reconfigure import parse_peer_urls
from kvorum.console.calls import console_error
from tests.conftest import StartMember
from tests.console.operating import raise_alarm
from tests.support import process
from tests.support.clients.console import Console, RefusedCallError
from tests.support.cluster import LOOSE, forming
from tests.support.process import Member, Program
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.mark.parametrize("program", process.RELEASES)
def test_a_member_joins_leads_and_leaves(program: Callable[[], Program], tmp_path: Path) -> None:
    with (
        forming(tmp_path, [program()], LOOSE) as cluster,
        Console("--endpoints", cluster.members[0].url) as console,
    ):
        first, new = cluster.members[0], cluster.make(program())
        first_id = console.call("members")["voters"]
        with pytest.raises(RefusedCallError, match="at least one voter"):
            console.call("remove_member", id=first_id, voters=first_id)
        new_id = console.call("add_learner", peer_urls=f" {new.peer_url} ")["id"]
        new.initial_cluster += f",{first.initial_cluster}"
        new.initial_cluster_state = "existing"
        cluster.members.append(new)
        new.start()

        def promote() -> object:
            try:
                return console.call("promote_member", id=new_id, voters=first_id)
            except RefusedCallError as error:
                if "in sync with leader" not in str(error):
                    raise
                return None

        wait_until(promote)
        with pytest.raises(RefusedCallError, match="409 outdated"):
            console.call("remove_member", id=new_id, voters=first_id)
        for member_id, member in ((new_id, new), (first_id, first)):  # the second call goes to no endpoint
            cluster.wait_level()
            console.call("move_leader", id=member_id)
            assert cluster.wait_leader() is member
        cluster.wait_level()
        console.call("remove_member", id=new_id, voters=console.call("members")["voters"])
        assert console.call("members")["voters"] == first_id


@pytest.mark.parametrize(
    "url",
    ["http://127.0.0.1:99999", "http://127.0.0.1:0", "http://127.0.0.1:", "http://:1", "http://[::1]:1/a"],
)
def test_a_peer_url_that_nobody_can_reach_is_refused(url: str, console: Console) -> None:
    with pytest.raises(RefusedCallError, match="400 invalid: URL must"):
        console.call("add_learner", peer_urls=url)
    with pytest.raises(errors.ERR_MEMBER_BAD_URLS):
        parse_peer_urls([url], None)


def test_only_a_write_that_may_have_happened_is_uncertain() -> None:
    known = {name: error for name, error in vars(errors).items() if name.startswith("ERR_")}
    for code in (None, errors.UNKNOWN):  # a proxy of etcd replaces the code
        uncertain = {
            name.removeprefix("ERR_")
            for name, error in known.items()
            if console_error(error_of(code or error.code, error.message), writes=True).status == 503
        }
        timeouts = {name.removeprefix("ERR_") for name in known if "TIMEOUT" in name} | {"DEADLINE_EXCEEDED"}
        assert uncertain == timeouts | {
            "NO_LEADER",
            "LEADER_CHANGED",
            "STOPPED",
            "CANCELED",
            "WATCH_CANCELED",
        }


def test_compaction_and_defragmentation_shrink_the_file(console: Console, client: Client) -> None:
    for _ in range(4):
        client.put("large", bytes(1_000_000))
    revision = client.put("large", "small").revision
    console.call("compact", revision=revision)
    assert client.get("large", revision=revision)
    with pytest.raises(CompactedError):
        client.get("large", revision=revision - 1)
    with pytest.raises(RefusedCallError, match="removed already"):
        console.call("compact", revision=revision)
    before = client.maintenance.status()
    console.call("defragment", id=f"{before.member_id:x}")
    assert client.maintenance.status().size_bytes < before.size_bytes
    with pytest.raises(RefusedCallError, match="has no member 1"):
        console.call("defragment", id="1")


@pytest.mark.slow
def test_a_defragmentation_may_take_longer_than_the_timeout(start_member: StartMember) -> None:
    member = start_member(process.kvorum(), failpoints="defragBeforeCopy=sleep(4)")
    with Console("--endpoints", member.url, "--command-timeout=3s") as console:
        assert console.call("defragment", id=console.call("members")["voters"]) == {}


def test_only_the_chosen_alarm_is_disarmed(console: Console, client: Client) -> None:
    own = client.maintenance.status().member_id
    try:
        for member_id in (0, own):
            raise_alarm(client, member_id)
        found = console.call("members")
        assert found["alarms"] == [{"id": f"{one:x}", "kind": "NOSPACE"} for one in (0, own)]
        assert found["members"][0]["status"]["errors"] == []
        console.call("disarm", **found["alarms"][0])
        assert [alarm.member_id for alarm in client.maintenance.alarms()] == [own]
    finally:
        client.maintenance.disarm()


def test_a_snapshot_can_be_restored(console: Console, client: Client, tmp_path: Path) -> None:
    client.put("kept", "in the backup")
    own = console.call("members")["voters"]
    body = json.dumps({"id": own}).encode()
    with console.request("POST", "/console/api/snapshot", body, console.headers) as response:
        (tmp_path / "backup.db").write_bytes(response.read())
    restored = Member(process.kvorum(), tmp_path / "restored.etcd")
    flags = [
        f"--data-dir={restored.data_dir}",
        f"--initial-cluster={restored.initial_cluster}",
        f"--initial-advertise-peer-urls={restored.peer_url}",
    ]
    tool = process.kvorum().command[0] + "utl"
    subprocess.run([tool, "snapshot", "restore", str(tmp_path / "backup.db"), *flags], check=True)
    with restored, Client(restored.endpoint) as other:
        assert other.get("kept") == client.get("kept")


@pytest.mark.slow
@pytest.mark.parametrize("ended_by", ["browser", "member"])
def test_a_snapshot_can_end_early(ended_by: str, kvorum: Member) -> None:
    """The console logs no fault, and the browser can tell a part from the whole file."""
    with Client(kvorum.endpoint) as client, Console("--endpoints", kvorum.endpoint) as console:
        for _ in range(64):  # more than all buffers on the way
            client.put("large", bytes(1_000_000))
        body = json.dumps({"id": console.call("members")["voters"]}).encode()
        for _ in range(5 if ended_by == "browser" else 1):
            with console.request("POST", "/console/api/snapshot", body, console.headers) as response:
                response.read(100)
                if ended_by == "member":
                    kvorum.kill()
                    with pytest.raises((IncompleteRead, ConnectionError)):
                        response.read()
