"""What the table says about given samples."""

import io
import json
import re
import shutil
from xml.etree import ElementTree

import pytest
from bench import chart, report, results
from bench.model import BOUND, COST, RATE, Bench, Row, Sample
from bench.report import Line
from bench.rows import PARTS, ROWS
from rich.console import Console

pytestmark = pytest.mark.long

SERVERS = ("etcd", "interpreted", "compiled")
RESULTS = "bench/RESULTS.md"
ABOUT = {
    "date": "2026-01-02",
    "commit": "0123abcd",
    "command": "python -m bench",
    "machine": "96 cores, Z80",
    "Python": "CPython 3.11, interpreted",
    "conditions": "quiet",
}


@pytest.fixture
def root(tmp_path):
    for name in (RESULTS, "README.md", results.CHART, results.SIZING_PAGE):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(results.ROOT / name, tmp_path / name)
    return tmp_path


def _unmeasured(_: Bench) -> Sample:
    raise AssertionError("not measured here")


def _row(kind: str, target: float | None, unit: str = "ms") -> Row:
    return Row("name", "title", kind, unit, target, _unmeasured)


def _line(row: Row, *values: float) -> Line:
    return Line(row, dict(zip(SERVERS, map(Sample, values), strict=False)))


def _shown(lines, servers) -> str:
    console = Console(width=240, file=io.StringIO(), record=True)
    console.print(*report.tables(lines, servers))
    return console.export_text()


@pytest.mark.parametrize(
    ("kind", "target", "etcd", "compiled", "cells"),
    [
        (RATE, 1.0, 100.0, 150.0, ["1.50x", "≥ 1x", "yes"]),
        (RATE, 1.0, 100.0, 99.0, ["0.99x", "≥ 1x", "no"]),
        (COST, 0.4, 800.0, 2.0, ["0.0025x", "≤ 0.4x", "yes"]),
        (COST, 1.0, 10.0, 11.0, ["1.10x", "≤ 1x", "no"]),
        (BOUND, 150, 50.0, 100.0, ["2.00x", "≤ 150 ms", "yes"]),
        (BOUND, 150, 400.0, 200.0, ["0.50x", "≤ 150 ms", "no"]),
    ],
)
def test_the_compiled_build_decides_the_verdict(kind, target, etcd, compiled, cells) -> None:
    line = _line(_row(kind, target), etcd, 1000.0, compiled)
    assert [line.cells(SERVERS)[-1], *line.verdict()] == cells


@pytest.mark.parametrize(
    ("kind", "compiled", "text"),
    [(COST, 104, "1.04x"), (COST, 106, "worse: 1.06x"), (RATE, 106, "1.06x"), (RATE, 94, "worse: 0.94x")],
)
def test_the_compiled_build_is_compared_with_an_added_one(kind, compiled, text):
    line = Line(_row(kind, None), {"compiled": Sample(compiled), "old": Sample(100)})
    assert f" {text} " in _shown([line], ["compiled", "old"])


def test_one_server_alone_has_no_ratio() -> None:
    line = Line(_row(RATE, 1.0), {"compiled": Sample(5.0)})
    assert line.cells(SERVERS) == ["title", "-", "-", "-", "5.00 ms", "-"]
    assert line.verdict() == ["≥ 1x", ""]


def test_cells_show_the_latencies_behind_a_figure() -> None:
    assert report.cell(_row(RATE, None, "/s"), Sample(35_021.4, 20.66, 84.42)) == (
        "35,021/s (p50 20.7 ms, p99 84.4 ms)"
    )
    assert report.cell(_row(COST, None), Sample(0.199, 0.199, 0.41)) == "0.20 ms (p99 0.41)"
    assert report.cell(_row(COST, None, "MiB"), Sample(1490.0)) == "1,490 MiB"
    expiry = Sample(12.5, 0.5, 12.5, worst_ms=40.0, generator_share=0.071)
    assert report.cell(_row(COST, None), expiry) == "12.5 ms (p50 0.50, worst 40.0, generator 7% of a core)"


def test_medians_are_of_each_figure() -> None:
    rounds = [Sample(1, 10, 30, 7, 0.2), Sample(9, 20, 10, 9, 0.1), Sample(3, 60, 20, 8, 0.3)]
    assert report.median(rounds) == Sample(3, 20, 20, 8, 0.2)


def test_every_form_of_the_table_has_every_row(root) -> None:
    rounds = {"etcd": [Sample(4.0, 1.0, 2.0)], "interpreted": [Sample(3.0)], "compiled": [Sample(2.0)]}
    samples = dict.fromkeys(ROWS, rounds)
    lines = report.lines(samples)
    report.record(lines, ABOUT, root)
    text = (root / RESULTS).read_text()
    shown = _shown(lines, SERVERS)
    for row in ROWS.values():
        assert text.count(f"| {row.title} | 4.00") == 1
        assert row.title in shown
    assert "p50" in text
    assert not re.search(r"^\| CPU time.*p50", text, re.M)
    for page in ("README.md", results.SIZING_PAGE):
        assert "| - |" not in (root / page).read_text(), "the page names a row that does not exist"
    written = json.loads(json.dumps(report.as_json(samples, ABOUT), allow_nan=False))
    assert list(written["rows"]) == list(ROWS)
    assert written["rows"]["put-1"]["etcd"] == [{"value": 4.0, "p50_ms": 1.0, "p99_ms": 2.0}]


def test_rows_and_parts_have_names_of_their_own() -> None:
    names = [name for part in PARTS for name in (part.name, *(row.name for row in part.rows))]
    assert len(set(names)) == len(names)
    assert len({row.title for row in ROWS.values()}) == len(ROWS)


def test_a_run_replaces_only_its_whole_rows(root):
    put, get = ROWS["put-1024"], ROWS["get-1024"]
    report.record([_line(put, 1, 2, 3), _line(get, 1, 2, 3)], ABOUT | {"commit": "earlier"}, root)
    before = (root / RESULTS).read_text().partition("## Runs")[0].splitlines()
    report.record([_line(put, 400, 200, 800), _line(get, 5, 6)], ABOUT, root)
    text = (root / RESULTS).read_text()
    after = text.partition("## Runs")[0].splitlines()
    (changed,) = (new for old, new in zip(before, after, strict=True) if new != old)
    assert changed.startswith(f"| {put.title} | 400/s | 200/s | 0.50x | 800/s | 2.00x |")
    assert results.read(text, "Runs")[changed.split()[-2]][2:5] == [
        "0123abcd",
        "`python -m bench`",
        "96 cores, Z80",
    ]


def test_the_readme_counts_and_the_chart_sorts_all_rows(root):
    report.record([_line(row, 100, 100, 100) for row in ROWS.values()], ABOUT, root)
    rate, idle = ROWS["put-1024"], ROWS["idle-memory"]
    report.record([_line(rate, 400, 40, 4000), _line(idle, 10, 30, 20)], ABOUT, root)
    readme = (root / "README.md").read_text()
    counts = re.findall(rf"\*\*(\w+)\*\*.* etcd is ahead in (\d+) of all {len(ROWS)} rows\.", readme)
    assert counts == [("Compiled", "1"), ("Interpreted", "2")]
    assert "2026-01-02, on 96 cores" in readme

    drawn, known = ElementTree.parse(root / results.CHART).getroot(), {row.title for row in ROWS.values()}
    titles = [element.text for element in drawn if element.text in known]
    assert (titles[0], titles[-1], len(titles)) == (idle.title, rate.title, len(ROWS))
    equal, tenfold, tenth = (float(mark.get("cx")) for mark in drawn.findall("{*}circle")[-3:])
    assert drawn.find("*[@class='etcd']").get("d").startswith(f"M{equal} ")
    assert 0 < tenfold - equal == pytest.approx(equal - tenth, abs=0.2)


def test_the_readme_shows_the_range_of_the_rounds_and_stays_short(root):
    rounds = dict.fromkeys(SERVERS, tuple(map(Sample, (20, 80, 30)))) | {"etcd": [*map(Sample, (10, 20, 10))]}
    report.record(report.lines(dict.fromkeys(ROWS, rounds)), ABOUT, root)
    readme = (root / "README.md").read_text()
    assert readme.count(": compiled 3.00x (2.00x to 4.00x in 3 rounds), interpreted 3.00x.") == 2
    assert len(readme.split()) < 1000


def test_a_deleted_row_leaves_the_results(root):
    before, cells = (root / RESULTS).read_text(), _line(_row(COST, None), 1, 2, 3).cells(SERVERS)
    (root / RESULTS).write_text(
        results.updated(before, "Gone", [""] * 6, [cells], ABOUT | {"commit": "Gone"})
    )
    report.record([_line(ROWS["put-1"], 1, 2, 3)], ABOUT, root)
    assert "Gone" not in (root / RESULTS).read_text()


def test_the_cost_of_authentication_is_the_median_of_the_pairs(root):
    rounds = [Sample(30.0, auth_ratio=ratio) for ratio in (1.1, 3.0, 1.25)]
    lines = report.lines({"jwt-get": dict.fromkeys(SERVERS, rounds)})
    report.record(lines, ABOUT, root)
    recorded = results.read((root / RESULTS).read_text(), report.AUTH_COST)
    assert recorded["a linearizable get over TLS, with a JWT"][1:4] == ["1.25x"] * 3
    assert _shown(lines, SERVERS).count("1.25x") == 3


def test_the_sizing_page_gets_the_nodes_of_one_core(root):
    report.record([_line(ROWS["node-leases"], 250, 125, 48)], ABOUT, root)
    page = (root / results.SIZING_PAGE).read_text()
    assert "core:** about 210,000 for the compiled build, 80,000 interpreted, and 40,000 for etcd.\n" in page


def test_the_results_do_not_mention_an_added_build(monkeypatch, root):
    added = "--add", "former=/opt/a former", "--servers=etcd,interpreted,compiled,former"
    monkeypatch.setattr("sys.argv", ["bench", *added, "--rounds", "3"])
    line = Line(ROWS["put-1"], dict.fromkeys((*SERVERS, "former"), Sample(1)))
    report.record([line], report.about("bench"), root)
    text = (root / RESULTS).read_text()
    assert "`python -m bench --rounds 3`" in text
    assert "former" not in text


@pytest.mark.parametrize(
    ("percents", "text"), [([1, 2], "load 0.0 at the start"), ([90, 10], "load 1.0 at the start (busy)")]
)
def test_only_present_work_makes_the_machine_busy(monkeypatch, percents, text):
    monkeypatch.setattr("os.getloadavg", lambda: (7.0, 7.0, 7.0))
    monkeypatch.setattr("psutil.cpu_percent", lambda *_, **__: percents)
    assert text in report.about("bench")["conditions"].split(", ")


@pytest.mark.parametrize("elections", [0, 2])
def test_elections_are_shown_and_miss_the_target(elections):
    etcd, ours = Sample(9, elections=1, failed_requests=3), Sample(5, elections=elections, failed_requests=0)
    line = Line(ROWS["reconnect"], {"etcd": etcd, "compiled": ours})
    assert "9.00 s, 1 election, 3 failed requests " in _shown([line], SERVERS)
    assert f"5.00 s, {elections} elections" in line.cells(SERVERS)
    assert line.reached == (elections == 0)


def test_the_sizing_page_gets_the_limit_and_the_cores_of_etcd(root):
    report.record([_line(ROWS["kubernetes-deadlines"], 1200, 900, 300)], ABOUT, root)
    page = (root / results.SIZING_PAGE).read_text()
    assert "| CPU time: a Kubernetes request, with deadlines | 1,200 µs | 300 µs | 3,300/s | 4.0 |" in page


def test_a_run_without_rows_is_removed(root):
    results.record("New", ("step", "time"), [("a", "1 s")], ABOUT, root)
    results.record(
        "New", ("step", "time"), [("a", "2 s")], report.about("bench.new") | {"command": "new"}, root
    )
    text = (root / RESULTS).read_text()
    assert [row[:2] for row in results.read(text, "New").values()] == [["a", "2 s"]]
    assert ABOUT["commit"] not in text


def test_a_section_appears_when_it_is_recorded():
    before = "## Runs\n\n| run |\n|---|\n"
    text = results.updated(before, "New", ("step", "time"), [("a", "1 s")], ABOUT)
    table = "| step | time | run |\n|---|---:|---:|\n| a | 1 s | 1 |\n"
    assert text.startswith(f"## New\n\n{table}\n## Runs\n")


def test_the_recorded_rows_exist_and_name_their_runs():
    text, readme = ((results.ROOT / name).read_text() for name in (RESULTS, "README.md"))
    for part in PARTS:
        assert set(results.read(text, part.section)) <= {row.title for row in ROWS.values()}
    sections = set(re.findall(r"^## (.*)", text, re.M)) - {"Runs"}
    assert all(results.read(text, section) for section in sections), "a method belongs in bench/README.md"
    assert not re.search(r"highest gauge|^\| CPU time.*p50", text, re.M)
    used = {row[-1] for section in sections for row in results.read(text, section).values()}
    assert used == set(results.read(text, "Runs"))
    assert not re.search(r"not recorded|\btargets?\b", text), "only results with known conditions belong here"
    assert chart.svg(results.costs(text)) == (results.ROOT / results.CHART).read_text()
    assert results.with_headlines(readme, text) == readme
    page = (results.ROOT / results.SIZING_PAGE).read_text()
    assert results.with_sizing(page, text) == page
