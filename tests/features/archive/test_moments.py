"""The search for a time in an archive whose clock was sometimes wrong."""

import random
import time
from bisect import bisect_right

import pytest

from kvorum.features.archive import names
from kvorum.features.archive.batches import AppliedBatch
from kvorum.features.archive.catalogue import ArchivedTimeline, Target, choose
from kvorum.features.archive.errors import ArchiveError
from kvorum.features.archive.files import TimelineFiles
from kvorum.features.archive.restore import moments
from kvorum.proto.raft_internal_pb2 import InternalRaftRequest
from kvorum.proto.rpc_pb2 import LeaseGrantRequest, PutRequest
from kvorum.raft.types import Entry
from tests.sim.storms.platform.archive_store import SimulatedStore

START = 1_700_000_000
HOUR = 3600
PUT = InternalRaftRequest(put=PutRequest(key=b"key")).SerializeToString()
GRANT = InternalRaftRequest(lease_grant=LeaseGrantRequest(TTL=5)).SerializeToString()
PUBLISH = InternalRaftRequest(cluster_member_attr_set={"member_ID": 1}).SerializeToString()


def ms(second):
    return max(1, int(1000 * (START + second)))


class Life:
    """An archive with a file for each change. The first one is revision 1."""

    def __init__(self, *seconds, name="timeline"):
        self.files = TimelineFiles(SimulatedStore(random.Random(0), lambda _: None), name)
        self.end = names.Position(0, 0, names.Mark(0, names.NO_DIGEST))
        self.warnings = []
        self.write(seconds[0])
        self.files.write(names.FullSnapshot(self.end, "0" * 8).name, [b""])
        self.write(*seconds[1:])

    def write(self, *seconds, request=PUT, since=None):
        for second in seconds:
            entry, revision = (
                Entry(0, self.end.mark.entry + 1, 0, request),
                self.end.revision + (request == PUT),
            )
            batch = AppliedBatch([entry], ms(second if since is None else since), ms(second), revision)
            end = names.Position(max(ms(second), self.end.time_ms + 1), revision, batch.last_mark())
            self.files.write(names.ChangesFile(end, self.end.mark, 0).name, [batch.encode()])
            self.end = end

    def step(self, old, new):
        self.files.write(names.ClockStep(self.end, ms(old), ms(new)).name, [])

    def timeline(self):
        return ArchivedTimeline(self.files, self.files.names())

    def find(self, second):
        return moments.find(self.timeline(), Target(time_ms=ms(second)), self.warnings.append)

    def answers(self, second):
        try:
            return [self.find(second).target.entry]
        except moments.TwoAnswersError as error:
            return [error.first.target.entry, error.last.target.entry]


def test_the_choice_shows_both_revisions_in_both_zones(monkeypatch, request):
    request.addfinalizer(time.tzset)
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "IST-5:30")
        time.tzset()
        assert Life(0, 10, 20).find(15).choice.splitlines()[1:] == [
            "  selected: revision 2, recorded at 2023-11-14T22:13:30.000Z (2023-11-15 03:43:30.000 +05:30)",
            "  next:     revision 3, recorded at 2023-11-14T22:13:40.000Z (2023-11-15 03:43:40.000 +05:30)",
        ]


def test_only_a_time_near_which_the_times_go_back_has_two_answers():
    life = Life(*range(0, 400, 10), 150, 395, 500)
    assert [life.answers(one) for one in (145, 155, 385, 392, 450)] == [
        [15],
        [16, 41],
        [39, 41],
        [40, 41],
        [42],
    ]
    with pytest.raises(ArchiveError, match=r"was wrong, so it may be revision 16 at .*, or revision 41 at "):
        life.find(155)


def test_a_change_that_was_recorded_late_may_be_older():
    life = Life(0, 10)
    life.write(50, 51, since=20)
    life.write(60)
    assert [life.answers(one) for one in (15, 30, 50, 55)] == [[2], [2, 4], [3], [4]]


def test_a_clock_that_has_jumped_over_a_time_gives_no_second_answer():
    life = Life(0, 100, 200, 300, 50, 60)
    life.step(65, 400)
    life.write(410)
    assert [life.answers(one) for one in (62, 150)] == [[1, 6], [2]]
    assert "stepped forward by 335.0 s after revision 6, near 2023-11-14T22:20:00.000Z" in life.warnings[0]


def test_a_clock_that_was_briefly_ahead_leaves_the_later_times():
    life = Life(-HOUR, 100)
    life.step(105, HOUR)
    life.write(HOUR + 1, 110, 200, 300)
    assert [life.answers(one) for one in (107, 250)] == [[1, 3], [5]]


def test_a_clock_that_was_never_set_gives_no_second_answer():
    assert Life(0, 100, 400 * 24 * HOUR, 200, 300).answers(250) == [4]
    assert Life(0, 100, 200, 20 - START, 30 - START, 400).answers(150) == [2]


@pytest.mark.parametrize("error", [-START, -HOUR, HOUR, 400 * 24 * HOUR])
def test_changes_after_a_boot_with_a_wrong_clock_are_candidates_for_the_times_around_them(error):
    life = Life(0, 100, 200, 300 + error, 310 + error, 400, 500)
    assert [life.answers(one) for one in (250, 305, 350)] == [[3, 5]] * 3


def test_a_boot_in_1970_without_changes_costs_no_answer():
    life = Life(0, 100)
    life.write(20 - START, request=PUBLISH)
    life.step(30 - START, 300)
    life.write(400)
    assert life.answers(200) == [2]


def test_a_cluster_that_began_in_1970_has_no_answer_before_its_first_true_time():
    life = Life(10 - START, 20 - START, 100, 200)
    assert life.answers(150) == [3]
    with pytest.raises(ArchiveError, match="revision 1 to 2"):
        life.find(50)


@pytest.mark.parametrize(("error", "is_seen"), [(50, True), (-50, True), (-50, False)])
def test_a_clock_that_was_wrong_for_long_puts_that_period_in_doubt(error, is_seen):
    life = Life(-200, -100, 0)
    if is_seen:
        life.step(5, 5 + error)
    life.write(*range(10 + error, 500 + error, 10))
    life.step(495 + error, 495)
    life.write(500, 600, 700)
    assert life.answers(255) == sorted([28, 28 - error // 10])
    assert [life.answers(one) for one in (-150, 650)] == [[1], [54]]


def test_a_step_back_counts_although_no_change_follows_it():
    life = Life(0, 100, HOUR + 200, HOUR + 220)
    life.step(HOUR + 230, 230)
    assert [life.answers(one) for one in (50, 210, 300)] == [[1], [2, 4], [2, 4]]


@pytest.mark.parametrize(("kind", "body"), [("clock", b"0 5000 "), ("boot", b"0 5000 "), ("clock", b"")])
def test_a_record_of_release_0_2_only_causes_a_warning(kind, body):
    life = Life(*range(10))
    life.files.write(f"blocks/{ms(0)}-r0-8-{names.NO_DIGEST}-{kind}-0-{ms(0)}-{ms(13)}", [body])
    assert life.answers(3.5) == [4]
    (warning,) = life.warnings
    assert f"stepped {'forward by up to 5.0 s ' * bool(body)}after revision 8" in warning


def test_a_revision_stands_for_a_time_only_if_no_other_change_follows():
    life = Life(0, 10)
    life.write(20, request=GRANT)
    life.write(30, 40)
    assert [life.find(one).ends_revision for one in (5, 15, 25, 40)] == [True, False, True, True]


def test_a_time_at_which_an_idle_cluster_may_have_run_needs_the_name_of_a_timeline():
    idle = Life(0, 100, name="20231114T221320Z-1-0000").timeline()
    rehearsal = Life(200, 300, name="20231114T221640Z-2-0000").timeline()
    assert choose([idle, rehearsal], Target(time_ms=ms(50))) is idle
    with pytest.raises(ArchiveError, match="several timelines"):
        choose([idle, rehearsal], Target(time_ms=ms(250)))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_few_times_are_refused_in_a_life_with_ordinary_trouble(seed):
    """A change follows every 2 s. The true answer is always among the candidates."""
    dice, life, true = random.Random(seed), Life(0), [0]
    for trouble in dice.sample([4, -4, 6, -6, -30, "boot", "boot", "1970"], 8):
        error = {"boot": -HOUR / 10, "1970": -START}.get(trouble, trouble)
        for count, offset in ((40, 0), (3, error)):
            if offset and trouble == error:
                life.step(true[-1], true[-1] + error)
            for _ in range(count):
                true.append(true[-1] + 2)
                life.write(true[-1] + offset)
        life.step(true[-1] + error, true[-1])
    life.write(true[-1] + 2)
    times, refused = [dice.uniform(0, true[-1]) for _ in range(100)], 0
    for second in times:
        answers = life.answers(second)
        refused += len(answers) > 1
        assert answers[0] <= bisect_right(true, second) <= answers[-1]
    assert refused <= len(times) // 10
