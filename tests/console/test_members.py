"""The members and their status."""

from pathlib import Path
from typing import Any

from kvorum.client import Client
from tests.conftest import StartMember
from tests.support import process
from tests.support.certificates import Authority
from tests.support.cluster import LOOSE, forming
from tests.support.console import Console
from tests.support.process import Member
from tests.support.waiting import wait_until


def by_name(console: Console) -> dict[str, Any]:
    return {member["name"]: member for member in console.call("members")["members"]}


def test_a_member_reports_its_status(console: Console, member: Member, client: Client) -> None:
    status = client.maintenance.status()
    (found,) = console.call("members")["members"]
    assert (int(found["id"], 16), found["client_urls"]) == (status.member_id, [member.url])
    assert found["status"]["is_leader"]
    assert (found["status"]["version"], found["status"]["revision"]) == (status.version, status.revision)


def test_one_endpoint_shows_all_members_even_without_a_quorum(tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum(), process.etcd(), process.kvorum()]) as cluster:
        first, dead, hung = cluster.members
        with Console("--endpoints", first.endpoint) as console:
            wait_until(lambda: all("status" in one for one in by_name(console).values()), "three answers")
            dead.kill()
            hung.pause()
            members = by_name(console)
    assert "status" in members[first.name]
    assert "connection refused" in members[dead.name]["problem"]
    assert "status" not in members[hung.name]


def test_a_member_that_has_not_started(kvorum: Member) -> None:
    with Client(kvorum.endpoint) as client, Console("--endpoints", kvorum.endpoint) as console:
        client.members.add("http://127.0.0.1:1", learner=True)
        new = by_name(console)[""]
    assert (new["is_learner"], new["problem"]) == (True, "it has not started yet")


def test_the_advertised_url_may_lead_to_another_cluster(start_member: StartMember, tmp_path: Path) -> None:
    """That happens through a tunnel, if members advertise localhost."""
    stranger = start_member(process.kvorum())
    with forming(tmp_path, [process.kvorum()] * 2, [f"--advertise-client-urls={stranger.url}"]) as cluster:
        first, second = cluster.members
        with Console("--endpoints", first.endpoint) as console:
            members = wait_until(lambda: (found := by_name(console)).get(second.name) and found, "both names")
    assert "status" in members[first.name]
    assert members[second.name]["problem"] == f"another member answers at {stranger.url}"


def test_the_stream_sends_only_what_has_changed(console: Console, client: Client) -> None:
    with console.stream("members") as messages:
        assert set(next(messages)) == {"members", "leader", "voters", "alarms"}
        client.put("a", "")
        assert set(next(messages)) == {"members"}


def test_a_learner_shows_itself(tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum()], LOOSE) as cluster:
        learner = cluster.join(process.kvorum(), learner=True)
        with Console("--endpoints", learner.endpoint) as console:
            (found,) = console.call("members")["members"]
        assert (int(found["id"], 16), found["is_learner"]) == (cluster.id_of(learner), True)
        assert found["status"]["term"]


def test_a_console_with_certificates_calls_no_plain_url_but_its_endpoints(tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum()] * 2) as cluster:
        first, second = cluster.members
        with Console("--endpoints", first.url, f"--cacert={Authority(tmp_path).path}") as console:
            found = wait_until(lambda: by_name(console).get(second.name), "the second name")
    assert found["problem"] == "it advertises no URL that the console can use"
