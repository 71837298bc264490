"""The members and their status."""

import json
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from kvorum import __version__
from kvorum.client import Client
from tests.conftest import StartMember
from tests.support import process
from tests.support.certificates import Authority
from tests.support.clients.console import Console, RefusedCallError
from tests.support.cluster import LOOSE, forming
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def by_name(console: Console) -> dict[str, Any]:
    return {member["name"]: member for member in console.call("members")["members"]}


def test_a_member_reports_its_status(console: Console, member: Member, client: Client) -> None:
    status = client.maintenance.status()
    (found,) = console.call("members")["members"]
    assert (int(found["id"], 16), found["client_urls"]) == (status.member_id, [member.url])
    assert found["status"]["is_leader"]
    assert found["status"]["release"] == (__version__ if member.program.name == "kvorum" else "")
    assert (found["status"]["version"], found["status"]["revision"]) == (status.version, status.revision)


@pytest.mark.slow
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
    assert members[second.name]["problem"] == (
        f"another member responds at {stranger.url}, which belongs to another cluster"
    )


def test_the_stream_sends_only_what_has_changed(console: Console, client: Client) -> None:
    with console.stream("members") as messages:
        assert set(next(messages)) == {"members", "leader", "voters", "alarms", "can_lose", "broken_links"}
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


def test_a_member_is_asked_at_its_second_url(kvorum: Member, tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum()], LOOSE) as cluster:
        second = cluster.announce(process.kvorum(), learner=True)
        own_url = second.url.replace("127.0.0.1", "localhost")  # members sort their URLs
        second.flags += (f"--advertise-client-urls={kvorum.url},{own_url}",)
        second.start()
        with Console("--endpoints", cluster.members[0].endpoint) as console:
            wait_until(lambda: "status" in by_name(console).get(second.name, ()), "the second status")


@pytest.mark.slow
def test_without_a_quorum_there_is_no_leader_and_no_removal(tmp_path: Path) -> None:
    """A learner never starts an election, so it reports its last leader for ever."""
    with forming(tmp_path, [process.kvorum()] * 2, LOOSE) as cluster:
        first, second = cluster.members
        cluster.join(process.kvorum(), learner=True)
        second.kill()
        wait_until(lambda: (status := cluster.status(first)) and not status.leader, "the end of the term")
        with Console("--endpoints", first.endpoint, "--command-timeout=1s") as console:
            found = wait_until(lambda: "leader" in (answer := console.call("members")) and answer)
            assert found["leader"] == "0"
            with pytest.raises(RefusedCallError, match="503 unavailable: nothing was changed"):
                console.call("remove_member", id=found["members"][1]["id"], voters=found["voters"])


@pytest.mark.slow
def test_a_member_that_demands_a_certificate_is_not_called_silent(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "certificates")
    own = authority.issue("member")
    files = f"cert-file={own.cert}", f"key-file={own.key}", f"trusted-ca-file={authority.path}"
    flags = [f"--{port}{file}" for port in ("", "peer-") for file in files]
    programs = process.kvorum(), process.kvorum(), process.etcd()
    with forming(tmp_path, programs, flags, credentials=authority.credentials(own)) as cluster:

        def barred() -> list[str]:
            url = f"{cluster.members[0].url}/console/api/members"
            with urllib.request.urlopen(url, b"{}", context=authority.context(own)) as response:
                members = json.loads(next(filter(bytes.strip, response))).get("members", ())
            return [one["name"] for one in members if one.get("is_barred") and "--cert" in one["problem"]]

        wait_until(lambda: barred() == ["m2", "m3"], "both refusals")
        cluster.members[1].kill()
        wait_until(lambda: barred() == ["m3"], "one refusal")
