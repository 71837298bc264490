"""The list of a member's lasting failures."""

import json

from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problems import Problems
from tests.support.logs import Lines


def test_the_log_gets_each_new_cause_and_the_end_but_no_repetition():
    now, output = [0.0], Lines()
    problems = Problems(Logger([output]), lambda: now[0])
    for now[0], cause in ((0, "full"), (1, "gone"), (60, "full"), (61, "gone"), (99, "gone")):
        problems.report("peers-file", cause)
        assert [(one.cause, one.since) for one in problems.current()] == [(cause, 0)]
    assert problems.gauges() == {("peers-file",): 1}
    problems.clear("peers-file")
    problems.clear("peers-file")
    assert (problems.current(), problems.gauges()) == ([], {("peers-file",): 0})
    assert [json.loads(line).get("error") for line in output.lines] == ["full", "gone", None]


def test_the_first_causes_may_reach_the_log_without_delay():
    output = Lines()
    problems = Problems(Logger([output]), lambda: 0.0)
    problems.causes_at_once = 3
    for cause in ("electing", "token", "electing", "token", "full", "late"):
        problems.report("join", cause)
    assert [json.loads(line)["error"] for line in output.lines] == ["electing", "token", "full"]
