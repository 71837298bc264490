"""The shares of the scheduler, for tests that count the work of a turn."""

from kvorum.runtime.scheduler import SHARES


def one_step_a_turn(monkeypatch, *lanes, rest_turns=0):
    for lane in lanes:
        share = SHARES[lane]._replace(least_seconds=0.0, most_seconds=0.0, rest_turns=rest_turns)
        monkeypatch.setitem(SHARES, lane, share)


def most_steps(lane):
    return round(SHARES[lane].most_seconds / SHARES[lane].step_seconds)
