"""``kvorum demo`` as its user sees it."""

import json
import re
import signal
import subprocess
import termios
from contextlib import closing, contextmanager
from http.client import HTTPConnection

import psutil
import pytest

from kvorum.client import Client
from tests.demo.terminal import KVORUM, NOTHING_LOST, Demo, have_ended
from tests.support.process import clean_environment
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

ALL_WELL = rf"(?:m\d +(?:leader|follower) +\d+ +\d+\n){{3}}\n{NOTHING_LOST}"


@contextmanager
def raft_events(printed):
    """Yield the events that the console's Raft page receives."""
    address, key = re.search(r"http://(\S+)/console/#access=(\S+)/raft", printed).groups()
    with closing(HTTPConnection(address, timeout=60)) as connection:
        connection.request("POST", "/console/api/raft", "{}", {"Authorization": f"Bearer {key}"})
        response = connection.getresponse()
        assert response.status == 200
        yield (event for line in response if line.strip() for event in json.loads(line).get("events", ()))


def next_leader(events, after_term=0):
    states = (event["state"] for event in events if "state" in event)
    return next(state for state in states if state["role"] == "leader" and state["term"] > after_term)


@pytest.mark.slow
def test_faults_lose_no_write_until_the_quorum_is_destroyed(tmp_path):
    with Demo(tmp_path) as demo:
        demo.wait(ALL_WELL)
        with raft_events(demo.screen()) as events:
            first = next_leader(events)
            killed = demo.press("k", r"killed the leader (m\d)")[1]
            next_leader(events, first["term"])
        demo.wait(rf"{killed} +down +- +-.*{NOTHING_LOST}")
        with raft_events(demo.screen()) as events:  # the user reloads the page
            next_leader(events, first["term"])

        demo.press("p", "waiting to read them back\nNo quorum: it takes 2 of 3 members, with 1 available")
        demo.press("s", ALL_WELL)
        demo.press("w", rf"m\d +wiped.*{NOTHING_LOST}")
        demo.press("s", rf"{ALL_WELL}.*is a voting member again")

        demo.press("w", r"m\d +wiped")
        demo.press("w", "waiting to read them back\nNo quorum: 2 of 3 disks were wiped")
        demo.press("s", "rejoining.*rejoining.*No quorum: 2 of 3 disks were wiped")
        demo.wait(r"m\d +no leader")
        demo.press("k", "there is no leader to kill")
        demo.press("c", "there is no leader to cut off")
        demo.press("q")
        assert demo.wait_end() == 0
        assert demo.unread == ""
    assert not list(tmp_path.iterdir())


@pytest.mark.slow
def test_a_leader_that_is_cut_off_commits_nothing_and_then_catches_up(tmp_path):
    with Demo(tmp_path) as demo:
        demo.wait(ALL_WELL)
        name = demo.press("c", r"Put minority/1 on (m\d): FAILED, \1 alone is not a majority")[1]
        stuck = int(demo.wait(rf"{name} +no leader +\d+ +(\d+)  cut off.*{NOTHING_LOST}")[1])
        endpoints = re.search(r"ETCDCTL_ENDPOINTS=(\S+)", demo.screen())[1].split(",")
        with Client(endpoints.pop(int(name[1]) - 1)) as minority, Client(endpoints) as majority:
            majority.put("missed", "yes")
            assert minority.maintenance.status().revision == stuck < majority.maintenance.status().revision
            demo.press("c", f"{ALL_WELL}.*{name} has caught up, and minority/1 was discarded")
            assert minority.get("missed", serializable=True).text == "yes"
            assert majority.get("minority/1") is None

        demo.press("c", "Put minority/2 on m.: FAILED")
        demo.press("w", "wiped +- +-  cut off")
        demo.press("s", f"{ALL_WELL}.*minority/2 was discarded")


@pytest.mark.slow
def test_a_partition_heals_although_a_member_was_suspended_from_outside(tmp_path):
    with Demo(tmp_path) as demo:
        demo.wait(ALL_WELL)
        children = psutil.Process(demo.process.pid).children(recursive=True)
        ports = re.findall(r":(\d+)", re.search(r"ETCDCTL_ENDPOINTS=(\S+)", demo.screen())[1])
        port = int(ports[int(demo.wait(r"m(\d) +follower")[1]) - 1])
        (member,) = {one for one in children for link in one.net_connections() if link.laddr.port == port}
        member.suspend()
        demo.press("c", "only some links have changed")
        member.resume()
        demo.press("s", f"{ALL_WELL}.*reconnected")


@pytest.mark.slow
def test_a_failed_write_commits_later_if_no_other_leader_was_elected(tmp_path):
    with Demo(tmp_path, "--members=2") as demo:
        demo.wait(NOTHING_LOST)
        demo.press("c", "no leader.*no leader.*FAILED.*No quorum: it takes 2 of 2 members, with 1 available")
        demo.press("s", f"{NOTHING_LOST}.*minority/1 was committed after all")
        demo.press("c", "Put minority/2")
        demo.press("q")
        assert demo.wait_end() == 0
    assert not list(tmp_path.iterdir())


@pytest.mark.slow
def test_lost_writes_are_counted_and_the_table_follows_a_resize(tmp_path):
    with Demo(tmp_path, "--members=1") as demo:
        demo.wait(NOTHING_LOST)
        demo.press("c", "a single member has no peers")
        demo.press("w", "all data is lost")
        written = demo.press("w", r"(\d+) acknowledged.*no disk left")[1]
        demo.press("s", f"read back, {written} lost")
        termios.tcsetwinsize(demo.device, (10, 32))
        table = demo.wait(r"MEMBER.*\nk: kill the leader +p: pause$")[0].splitlines()
        assert len(table) < 10
        assert max(map(len, table)) < 32


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["Ctrl-C", "hang-up", "SIGTERM", "SIGKILL"])
def test_nothing_is_left_behind_even_of_a_paused_member(tmp_path, ending):
    with Demo(tmp_path, "--members=1") as demo:
        demo.wait("MEMBER")
        demo.press("p", "m1 +paused")
        processes = psutil.Process(demo.process.pid).children(recursive=True)
        assert len(processes) >= 2
        assert list(tmp_path.iterdir())
        if ending == "Ctrl-C":
            demo.press("\x03")
        elif ending == "hang-up":
            demo.hang_up()
        else:
            demo.process.send_signal(signal.Signals[ending])
        assert demo.wait_end() == (-signal.SIGKILL if ending == "SIGKILL" else 0)
        wait_until(lambda: have_ended(processes) and not list(tmp_path.iterdir()), "the cleanup")
        if ending in ("Ctrl-C", "SIGTERM"):
            assert termios.tcgetattr(demo.device) == demo.first_mode


def test_ctrl_c_during_the_start(tmp_path):
    with Demo(tmp_path) as demo:
        processes = wait_until(lambda: psutil.Process(demo.process.pid).children() or None)
        demo.press("\x03")
        assert demo.wait_end() == 0
        assert "Traceback" not in demo.screen() + demo.unread
        wait_until(lambda: have_ended(processes) and not list(tmp_path.iterdir()), "the cleanup")


def test_without_a_terminal_it_serves_and_needs_no_default_port(tmp_path):
    with subprocess.Popen(
        [KVORUM, "demo", "--members=1"],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        env=clean_environment() | {"TMPDIR": str(tmp_path)},
        text=True,
    ) as demo:
        try:
            printed = "".join(demo.stdout.readline() for _ in range(4))
            with Client(re.search("export ETCDCTL_ENDPOINTS=(.*)", printed)[1]) as client:
                assert client.get("config/colour").text == "green"
            parent = psutil.Process(demo.pid)
            for process in (parent, *parent.children(recursive=True)):
                for connection in process.net_connections("tcp"):
                    assert connection.laddr.ip == "127.0.0.1"
                    assert connection.laddr.port not in (2379, 2380, 2390)
        finally:
            demo.terminate()
        assert demo.stdout.read() == ""
    assert demo.returncode == 0
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("arguments", "status", "text"),
    [
        ("demo --members 0", 2, "--members must be a number from 1 to 9, not '0'"),
        ("demo --members three", 2, "--members must be a number from 1 to 9, not 'three'"),
        ("demo 5", 2, "takes only flags"),
        ("help", 0, "Example: kvorum demo --members 5"),
        ("help demo", 0, "--members '3'"),
        ("help gateway start", 0, "--listen-addr"),
        ("help dmeo", 2, 'no command "dmeo"'),
    ],
)
def test_the_command_line(arguments, status, text):
    done = subprocess.run([KVORUM, *arguments.split()], capture_output=True, text=True, check=False)
    assert done.returncode == status
    assert text in done.stdout + done.stderr


@pytest.mark.slow
def test_ctrl_s_does_not_stop_the_table_which_names_authentication_as_a_cause(tmp_path):
    with Demo(tmp_path) as demo:
        demo.wait(ALL_WELL)
        demo.press("\x13", ALL_WELL)
        endpoints = re.search(r"ETCDCTL_ENDPOINTS=([^,]+)", demo.screen())[1]
        for command in ("user add root:secret", "auth enable"):
            subprocess.run([f"{KVORUM}ctl", "--endpoints", endpoints, *command.split()], check=True)
        demo.wait("no access.*auth disable")
