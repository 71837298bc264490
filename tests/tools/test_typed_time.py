"""The spellings of ``--to-time``, and the texts that must be refused rather than guessed."""

import os
import random
import subprocess
import time
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from kvorum.tools.cli.typed_time import is_relative, parse_time

pytestmark = pytest.mark.long  # a bare system may lack the time zone database

ZONES = [
    *("UTC", "Europe/Berlin", "Europe/London", "Europe/Dublin", "America/Chicago", "America/Sao_Paulo"),
    *("Asia/Kolkata", "Asia/Kathmandu", "Asia/Shanghai", "Australia/Lord_Howe", "Pacific/Kiritimati"),
]


def ms(text):
    return round(1000 * datetime.fromisoformat(text).timestamp())


NOW = ms("2027-01-04T17:00:00Z")


@pytest.fixture(autouse=True)
def set_zone():
    with pytest.MonkeyPatch.context() as patch:

        def change(name):
            patch.setenv("TZ", name)
            time.tzset()

        change("Europe/Berlin")
        yield change
    time.tzset()


SPELLINGS = {
    "2027-01-04T16:44:54Z": [
        *("Jan 04 17:44:54", "Jan  4 17:44:54", "2027-01-04T17:44:54+0100", "2027-01-04T17:44:54+01:00"),
        "2027-01-04T16:44:54.000Z (2027-01-04 17:44:54.000 +01:00)",
        *("Mon 2027-01-04 17:44:54 CET", "since Mon 2027-01-04 17:44:54 CET; 1h 5min ago"),
        *("Mon 04 Jan 2027 05:44:54 PM CET", "Mon Jan  4 05:44:54 PM CET 2027", "1799081094", "@1799081094"),
        *("2027-01-04 17:44:54+01", "2027-01-04 16:44:54 UTC", "16:44:54 UTC", "17:44:54", "today 17:44:54"),
        *("Mon, 04 Jan 2027 16:44:54 GMT", "2027-01-04t16:44:54z", "2027-01-04 22:14:54 Asia/Kolkata"),
        *(' "2027-01-04 17:44:54"\n', "\u201c2027-01-04\u00a017:44:54\u201d"),
        *("13:44:54 \u221203:00", "15min 6s ago", "-15m6s"),
    ],
    "2027-01-04T16:44:54.250Z": [
        *("2027-01-04 17:44:54.250 +01:00", "2027-01-04T17:44:54.250+0100", "2027-01-04 17:44:54.250 CET"),
        *("16:44:54.250 UTC", "2027-01-04 17:44:54.25+01", "2027-01-04T16:44:54.250000Z"),
        # A time within a millisecond leaves that millisecond out.
        *("Jan 04 17:44:54.251300", "1799081094.251300", "2027-01-04T17:44:54,251000001+01:00"),
    ],
    "2027-01-04T16:00:00Z": ["2027-01-04 17:00", "16:00 UTC", "an hour ago", "60 Minutes ago", "-1h"],
    "2027-01-04T17:00:00Z": ["now", "18:00"],
    "2027-01-03T13:00:00Z": ["yesterday 14:00", "1 day and 4 hours ago"],
    "2027-01-03T23:30:00Z": ["12:30 AM"],
    "2027-01-04T11:30:00Z": ["12:30 PM", "5.5h ago"],
    "2026-12-31T22:59:00Z": ["Dec 31 23:59:00"],
    "2024-02-29T11:00:00Z": ["Feb 29 12:00:00"],
    "2026-10-25T00:30:00Z": ["2026-10-25 02:30 CEST", "2026-10-25 02:30 +02"],
    "2026-10-25T01:30:00Z": ["2026-10-25 02:30 CET"],
    "1970-01-01T00:00:00.001Z": ["@0", "0001-01-01T00:00:00Z", "1960-01-01 00:00"],
}


UNKNOWN_FORMATS = [
    *("2024-03-05_10-15", "2024-03-05T10-15", "2024-03-05 10-05", "2024-03-05_10-15-00", "2024-03-05-10-15"),
    *("2024-03-05 10:15-30", "2027-01-04T16Z", "13.02 UTC", "2027-01-04T13:02.5Z", "2027-01-04", "yesterday"),
    *("2027-01-04-05:00", "03/04/2026 10:00", "2026-02-30 10:00", "Sun 10:00", "10:00 11:00", "10:00 2026"),
    *("10:00 +0100 JST", "10:00 +0060", "10:00 +130", "10:00 UTC+2", "Jan 04 10:00:00 host1"),
]


@pytest.mark.parametrize("meaning", SPELLINGS)
def test_each_spelling_gives_its_time(meaning):
    texts = SPELLINGS[meaning]
    assert {text: parse_time(text, NOW) for text in texts} == dict.fromkeys(texts, ms(meaning))


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (" '' ", "is empty"),
        ("1234", "--to-revision"),
        ("20270104", "not a Unix time"),
        *((text, "known format") for text in UNKNOWN_FORMATS),
        ("Tue 2027-01-04 10:00", "is a Monday"),
        ("13:00 AM", "no time of day 13:00:00 AM"),
        ("10:61", "no time of day 10:61"),
        ("10:00 IST", "has CET at that time, not IST; give the offset"),
        ("2026-07-01 10:00 CET", "has CEST at that time, not CET"),
        ("10:00 Europe/Berln", "does not know the zone Europe/Berln"),
        ("2026-10-25 02:30", r"twice.*\+02:00 for the first time or \+01:00 for the second"),
        ("2026-03-29 02:30", "never occurred"),
        ("10 minutes", "type '10 minutes ago'"),
        ("1 month ago", "units"),
        ("-1M", "units"),
        ("-10", "units"),
        ("18:00:00.001", "future: it means 2027-01-04T17:00:00.001Z, and it is now 2027-01-04T17:00:00.000Z"),
        ("Jan 05 00:30:00", "future"),
        ("9999-12-31 23:59:59", "future"),
    ],
)
def test_a_doubtful_text_is_refused_with_its_cause(text, cause):
    with pytest.raises(ValueError, match=f"^--to-time .*{cause}"):
        parse_time(text, NOW)


def test_a_duration_is_elapsed_time_and_yesterday_is_a_date_when_the_clocks_change():
    now = ms("2026-10-25T12:00:00+01:00")
    assert parse_time("1 day ago", now) == now - 86_400_000
    assert parse_time("yesterday 12:00", now) == now - 90_000_000


def test_only_a_time_that_counts_from_the_present_is_relative():
    texts = ["now", "'5 min ago' ", "-1h", "Mon 2027-01-04 17:44:54 CET; 5min ago", "yesterday 14:00"]
    assert [is_relative(text) for text in texts] == [True, True, True, False, False]


def test_the_year_and_the_day_are_those_of_the_zone():
    now = ms("2026-12-31T23:30:00Z")
    assert parse_time("Jan 01 00:10:00", now) == parse_time("23:10 UTC", now) == now - 1_200_000


@pytest.mark.parametrize("zone", ["Europe/Berln", "Berlin", "/no/such/file", "Europe"])
def test_an_unknown_local_zone_is_not_taken_for_utc(set_zone, zone):
    set_zone(zone)
    with pytest.raises(ValueError, match=f"does not know the zone TZ={zone}"):
        parse_time("10:00", NOW)
    assert parse_time("17:00 UTC", NOW) == parse_time("now", NOW) == NOW


def test_gmt_is_not_british_summer_time(set_zone):
    set_zone("Europe/London")
    assert parse_time("2026-07-01 10:00 GMT", NOW) == ms("2026-07-01T10:00Z")


def test_utc_is_ambiguous_if_tz_gives_the_local_zone_that_name(set_zone):
    set_zone("UTC+2")
    assert parse_time("10:00", NOW) == ms("2027-01-04T12:00Z")
    with pytest.raises(ValueError, match="UTC is ambiguous"):
        parse_time("Mon Jan  4 10:00:00 UTC 2027", NOW)


@pytest.mark.parametrize(
    "zone", [*ZONES, "", ":/usr/share/zoneinfo/Asia/Tokyo", "CET-1CEST,M3.5.0,M10.5.0/3"]
)
def test_what_date_prints_is_read_back(set_zone, zone):
    set_zone(zone)
    forms = [[], ["-u"], ["-R"], ["-Iseconds"], ["-Ins"], ["--rfc-3339=seconds"], ["--rfc-3339=ns"], ["+%s"]]
    forms += [["+%a %d %b %Y %r %Z"], ["+%a %b %e %r %Z %Y"]]  # the two forms of en_US
    # The last two are in the hour that Europe has twice.
    times = [ms(text) for text in ("2027-01-04T16:44:54Z", "2026-10-25T00:30Z", "2026-10-25T01:30Z")]
    for form in forms:
        printed = subprocess.check_output(
            ["date", "-f", "-", *form],
            input="".join(f"@{each // 1000}\n" for each in times),
            env={**os.environ, "LC_ALL": "C"},
            text=True,
        )
        assert [parse_time(line, NOW) for line in printed.splitlines()] == times, printed


@pytest.mark.parametrize("zone", ZONES)
def test_a_printed_time_is_read_back_unless_it_occurs_twice(set_zone, zone):
    set_zone(zone)
    draw = random.Random(zone)
    with_zone = ["%Y-%m-%dT%H:%M:%S.%f%z", "%a %Y-%m-%d %H:%M:%S.%f %Z", "%a %b %d %I:%M:%S.%f %p %Z %Y"]
    for _ in range(40):
        # Half of the times are near the end of daylight saving time in Europe.
        near_change = ms("2026-10-24T23:00Z") + draw.randrange(4 * 3_600_000)
        time_ms = draw.choice([near_change, NOW - draw.randrange(360 * 86_400_000)])
        extra = draw.choice([0, draw.randrange(1000)])
        local = datetime.fromtimestamp(time_ms // 1000, ZoneInfo(zone))
        local = local.replace(microsecond=time_ms % 1000 * 1000 + extra)
        expected = time_ms - 1 if extra else time_ms
        assert parse_time(local.strftime(draw.choice(with_zone)), NOW) == expected
        journal = local.strftime("%b %d %H:%M:%S.%f")
        if local.replace(fold=0).utcoffset() == local.replace(fold=1).utcoffset():
            assert parse_time(journal, NOW) == expected
        else:
            with pytest.raises(ValueError, match="twice"):
                parse_time(journal, NOW)
