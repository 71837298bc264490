"""Recordings for the console."""

import re
from importlib.resources import files

import pytest

from kvorum.console.calls import Answer
from kvorum.sim.bugs.injected_bugs import BUGS
from kvorum.sim.recording import RunRecorder
from kvorum.sim.run import Verdict
from tests.sim.storms.profile import StormProfile
from tests.sim.storms.run import StormRun, run

pytestmark = pytest.mark.long


def recorded(seed: int, profile: StormProfile) -> tuple[Verdict, list[Answer]]:
    events: list[Answer] = []
    running = StormRun(seed, profile, None)
    recorder = RunRecorder(running.cluster, events.extend)
    recorder.finish(verdict := running.verdict())
    return verdict, events


@pytest.mark.slow
@pytest.mark.parametrize("streams", [False, True])
def test_a_recording_does_not_change_the_run(streams: bool) -> None:
    """The fault no_memory counts the calls of functions, and the recorder calls some of them."""
    profile = StormProfile(
        seconds=5.0, faults=("no_memory",), fault_seconds=0.1, fault_lasts=0.1, leases=0, streams=streams
    )
    assert recorded(1, profile)[0] == run(1, profile)


def test_a_recording_has_all_messages_leaders_and_faults() -> None:
    faults = "kill", "pause", "isolate", "stall"
    verdict, events = recorded(1, StormProfile(seconds=8.0, faults=faults, fault_seconds=0.2, leases=0))
    states = [event["state"] for event in events if "state" in event]
    cuts = [event["cuts"] for event in events if "cuts" in event]
    assert sum(len(event.get("sent", ())) for event in events) == verdict.messages
    assert len({state["term"] for state in states if state["role"] == "leader"}) == verdict.terms
    assert {event.get("condition") for event in events} == {None, "up", "down", "paused", "stalled"}
    assert (len(cuts[0]), cuts[-1]) == (4, [])
    assert events == sorted(events, key=lambda event: event["at"])


def test_an_entry_is_shown_on_disk_before_its_acknowledgement() -> None:
    events = recorded(1, StormProfile(seconds=2.0, leases=0))[1]
    stored = {}
    for event in events:
        if "state" in event:
            stored[event["member"]] = event["state"]["stored"]
        for message in event.get("sent", ()):
            if message["type"] == "MsgAppResp" and not message["reject"]:
                assert message["index"] <= stored[event["member"]]


def test_the_bugs_of_the_page_exist() -> None:
    texts = files("kvorum.console").joinpath("static/texts/raft.js").read_text("utf-8")
    assert {"vote-twice"} < set(re.findall(r'^ +"([a-z-]+)":', texts, re.M)) <= BUGS.keys()
