"""When a member scrubs: once in each interval, whatever restarts and the wall clock do."""

import json
import time

import pytest

from kvorum.features.scrub.record import Record, save
from kvorum.storage.layout import SCRUB_FILE
from kvorum.storage.wal.disk import OsDisk
from tests.support.inside import running_inside
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.portable]

HOUR = 3600
DAY = 24 * HOUR


def record(directory):
    return json.loads((directory / "member" / SCRUB_FILE).read_text())


def shift(directory, seconds):
    """Make the record look as it does after the wall clock has advanced."""
    fields = record(directory)
    del fields["checksum"]
    fields |= {name: fields[name] - seconds for name in ("due", "unchecked_since")}
    save(OsDisk(), directory / "member" / SCRUB_FILE, Record(**fields))


def problems(inside):
    return inside.call(lambda: [one.kind for one in inside.node.problems.current()])


def skip_until_scrubbed(inside, directory, seconds):
    """Advance the member's clock, and return the hours from the scrub that follows to the next one."""
    began = time.time()
    inside.skip(seconds)
    wait_until(lambda: began < record(directory)["unchecked_since"] < began + HOUR, "a scrub")
    return (record(directory)["due"] - time.time()) / HOUR


@pytest.mark.slow
def test_restarts_and_clock_steps_neither_postpone_nor_repeat_a_scrub(tmp_path):
    with running_inside(tmp_path) as inside:
        inside.skip(61)
        wait_until((tmp_path / "member" / SCRUB_FILE).exists, "the record")
        assert not record(tmp_path)["has_succeeded"]
    shift(tmp_path, 11 * HOUR)
    with running_inside(tmp_path) as inside:
        assert skip_until_scrubbed(inside, tmp_path, HOUR) == pytest.approx(24, abs=0.1)
    shift(tmp_path, 10 * DAY + 6 * HOUR)
    with running_inside(tmp_path) as inside:
        inside.skip(61)
        wait_until(lambda: problems(inside) == ["scrub-overdue"], "the problem")
        assert skip_until_scrubbed(inside, tmp_path, 600) == pytest.approx(17.8, abs=0.1), "the phase stays"
        assert problems(inside) == []
    shift(tmp_path, -365 * DAY)
    with running_inside(tmp_path) as inside:
        assert skip_until_scrubbed(inside, tmp_path, 601) == pytest.approx(23.8, abs=0.1)


def test_an_unreadable_record_makes_a_scrub_due(tmp_path):
    with running_inside(tmp_path):
        pass
    (tmp_path / "member" / SCRUB_FILE).write_text('{"unchecked_since": 0}')
    with running_inside(tmp_path) as inside:
        skip_until_scrubbed(inside, tmp_path, 601)
