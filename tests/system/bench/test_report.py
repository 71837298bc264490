"""What the table says about given samples."""

import io
import json
import re
import shutil
from dataclasses import astuple
from xml.etree import ElementTree

import pytest
from bench import everything
from bench.harness import report, results
from bench.harness.lines import Line, cell
from bench.harness.model import BOUND, COST, RATE, ROUNDS, Bench, Row, Sample
from bench.harness.rows import DEFAULTS, HEADLINES, PARTS, ROWS
from rich.console import Console

pytestmark = pytest.mark.long

SERVERS = ("etcd", "interpreted", "compiled")
RESULTS = "bench/RESULTS.md"
PAGES = (RESULTS, "README.md", results.CHART, results.SIZING_PAGE)
ABOUT = {
    "date": "2026-01-02",
    "version": "9.0.0",
    "commit": "0123abcd",
    "command": "python -m bench",
    "machine": "96 cores, Z80",
    "build": "compiled",
    "Python": "optimized CPython 3.11",
    "conditions": "quiet",
}


@pytest.fixture
def root(tmp_path):
    for name in (*PAGES, results.SAVED):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(results.ROOT / name, tmp_path / name)
    return tmp_path


def _unmeasured(_: Bench) -> Sample:
    raise AssertionError("not measured here")


def _row(kind: str, target: float | None, unit: str = "ms") -> Row:
    return Row("name", "title", kind, unit, target, _unmeasured)


def _line(row: Row, *values: float) -> Line:
    return Line(row, {name: [Sample(value)] * ROUNDS for name, value in zip(SERVERS, values, strict=False)})


def _table_lines(text: str) -> list[str]:
    return re.findall(r"^\|.*", text.partition("## Runs")[0], re.M)


def _shown(lines, servers) -> str:
    console = Console(width=240, file=io.StringIO(), record=True)
    console.print(*report.tables(lines, servers))
    return console.export_text()


@pytest.mark.parametrize(
    ("kind", "target", "etcd", "compiled", "cells"),
    [
        (RATE, 1.0, 100.0, 150.0, ["≤ 1.00", "yes"]),
        (RATE, 2.0, 100.0, 199.0, ["≤ 0.50", "no"]),
        (COST, 0.4, 800.0, 2.0, ["≤ 0.40", "yes"]),
        (COST, 1.0, 10.0, 11.0, ["≤ 1.00", "no"]),
        (BOUND, 150, 50.0, 100.0, ["≤ 150 ms", "yes"]),
        (BOUND, 150, 400.0, 200.0, ["≤ 150 ms", "no"]),
    ],
)
def test_the_compiled_build_decides_the_verdict(kind, target, etcd, compiled, cells) -> None:
    line = _line(_row(kind, target), etcd, 1000.0, compiled)
    assert report.verdict(line) == cells


@pytest.mark.parametrize(
    ("kind", "ours", "text", "ahead"),
    [
        (COST, (9, 16, 4), "0.80 (0.10 to 0.90)", "Kvorum"),
        (COST, (5, 10, 44), "0.50 (0.50 to 1.10)", "level"),
        (COST, (10.01, 40, 80), "2.00 (1.00 to 2.00)", "level"),
        (COST, (11, 40, 80), "2.00 (1.10 to 2.00)", "etcd"),
        (RATE, (20, 80, 800), "0.25 (0.05 to 0.50)", "Kvorum"),
    ],
)
def test_costs_are_compared_within_each_round(kind, ours, text, ahead):
    rounds = {"etcd": [*map(Sample, (10, 20, 40))], "compiled": [*map(Sample, ours)]}
    ratio = Line(_row(kind, None), rounds).ratio()
    assert (str(ratio), ratio.ahead) == (text, ahead)


@pytest.mark.parametrize(
    ("kind", "compiled", "text"),
    [(COST, 104, "1.04"), (COST, 106, "worse: 1.06"), (RATE, 106, "0.94"), (RATE, 94, "worse: 1.06")],
)
def test_the_compiled_build_is_compared_with_an_added_one(kind, compiled, text):
    line = Line(_row(kind, None), {"compiled": [Sample(compiled)], "old": [Sample(100)]})
    assert f" {text} " in _shown([line], ["compiled", "old"])


def test_one_server_alone_has_no_ratio() -> None:
    line = Line(_row(RATE, 1.0), {"compiled": [Sample(5.0)]})
    assert line.ratio() is None
    assert report.verdict(line) == ["≤ 1.00", ""]


def test_cells_show_the_latencies_behind_a_figure() -> None:
    assert cell(_row(RATE, None, "/s"), Sample(35_021.4, 20.66, 84.42)) == (
        "35,021/s (p50 20.7 ms, p99 84.4 ms)"
    )
    assert cell(_row(COST, None), Sample(0.199, 0.199, 0.41)) == "0.20 ms (p99 0.41)"
    assert cell(_row(COST, None, "MiB"), Sample(1490.0)) == "1,490 MiB"
    expiry = Sample(12.5, 0.5, 12.5, worst_ms=40.0, generator_share=0.071)
    assert cell(_row(COST, None), expiry) == "12.5 ms (p50 0.50, worst 40.0, generator 7% of a core)"


def test_medians_are_of_each_figure() -> None:
    rounds = [Sample(1, 10, 30, 7, 0.2), Sample(9, 20, 10, 9, 0.1), Sample(3, 60, 20, 8, 0.3)]
    assert astuple(Line(_row(COST, None), {"etcd": rounds}).median("etcd"))[:5] == (3, 20, 20, 8, 0.2)


def test_every_form_of_the_table_has_every_row(root) -> None:
    rounds = {"etcd": [Sample(4.0, 1.0, 2.0)], "interpreted": [Sample(3.0)], "compiled": [Sample(2.0)]}
    samples = dict.fromkeys(ROWS, rounds)
    lines = [_line(row, 4, 3, 2) for row in ROWS.values()]
    results.save(lines, ABOUT, root)
    text = (root / RESULTS).read_text()
    shown = _shown(lines, SERVERS)
    for row in ROWS.values():
        assert text.count(f"| {row.title} | 4.00") == 1
        assert row.title in shown
    assert re.findall(r"^## (.*)", text, re.M)[0] == results.OVERVIEW
    assert [*results.read(text, results.OVERVIEW)] == [ROWS[name].title for name in HEADLINES]
    for page in PAGES:
        assert "not yet measured" not in (root / page).read_text()
    written = json.loads(json.dumps(report.as_json(samples, ABOUT), allow_nan=False))
    assert list(written["rows"]) == list(ROWS)
    assert written["rows"]["put-1"]["etcd"] == [{"value": 4.0, "p50_ms": 1.0, "p99_ms": 2.0}]


def test_rows_and_parts_have_names_of_their_own() -> None:
    names = [name for part in PARTS for name in (part.name, *(row.name for row in part.rows))]
    assert len(set(names)) == len(names)
    assert len({row.title for row in ROWS.values()}) == len(ROWS)
    assert {*HEADLINES} <= {*DEFAULTS} <= {*ROWS}


def test_a_run_replaces_only_its_whole_rows(root):
    put, get = ROWS["peak-put"], ROWS["peak-get"]
    results.save([_line(put, 1, 2, 3), _line(get, 1, 2, 3)], ABOUT | {"commit": "earlier"}, root)
    before = _table_lines((root / RESULTS).read_text())
    results.save([_line(put, 400, 200, 800), _line(get, 5, 6)], ABOUT, root)
    text = (root / RESULTS).read_text()
    after = _table_lines(text)
    (changed,) = (new for old, new in zip(before, after, strict=True) if new != old)
    assert changed.startswith(f"| {put.title} | 400/s | 800/s | 0.50 (0.50 to 0.50) | Kvorum |")
    assert results.read(text, "Runs")[changed.split()[-2]][3:6] == [
        "0123abcd",
        "`python -m bench`",
        "96 cores, Z80",
    ]


@pytest.mark.parametrize(("rounds", "finished"), [(4, 4), (6, 5)])
def test_too_few_or_unfinished_rounds_are_not_recorded(root, rounds, finished):
    samples = {"put-1": {"etcd": [Sample(1)] * rounds, "compiled": [Sample(2)] * finished}}
    results.save(report.lines(samples, rounds), ABOUT, root)
    assert ABOUT["commit"] not in (root / results.SAVED).read_text()


def test_the_chart_has_the_headlines_and_the_readme_their_conditions(root):
    values = {"peak-put": 50, "idle": 50}
    results.save([_line(row, 100, 900, values.get(name, 100)) for name, row in ROWS.items()], ABOUT, root)
    readme = (root / "README.md").read_text()
    assert "Measured: 2026-01-02, on 96 cores with optimized CPython 3.11.\n" in readme

    drawn = ElementTree.parse(root / results.CHART).getroot()
    assert int(drawn.get("height")) < 500
    marks = dict(zip(HEADLINES, drawn.findall("{*}g"), strict=True))
    three = [marks[name] for name in ("idle", "gets-200", "peak-put")]
    assert [mark.get("class") for mark in three] == ["Kvorum", "level", "etcd"]
    half, equal, double = (float(mark.find("{*}circle").get("cx")) for mark in three)
    assert drawn.find("*[@class='equal']").get("d").startswith(f"M{equal} ")
    assert 0 < double - equal == pytest.approx(equal - half, abs=0.2)


def test_the_numbers_of_the_readme_are_those_of_the_results():
    summary = (results.ROOT / "README.md").read_text().partition("ratios.svg)")[2].partition("Measured:")[0]
    figures = set(re.findall(r"\d+(?:[,.]\d+)*", summary))
    recorded = results.saved()
    shown = " ".join(
        f"{line.row.title} {' '.join(map(line.shown, line.rounds))} {ratio.median:.2f}"
        for line, ratio, _ in (recorded[name] for name in (*HEADLINES, "interpreted-writes-20"))
    )
    assert figures
    assert not figures - set(re.findall(r"\d+(?:[,.]\d+)*", shown)), 'correct "Speed" in README.md by hand'


@pytest.mark.parametrize(
    ("other", "head"),
    [
        ({"command": "new"}, "all rows with Kvorum 9.0.0 (commit 0123abcd), on one machine: 96 cores, Z80."),
        ({"commit": "4567"}, "**the rows come from 2 different commits**, with Kvorum 9.0.0."),
        ({"machine": "1 core"}, "**the rows come from 2 different machines**, with Kvorum 9.0.0."),
    ],
)
def test_the_head_says_whether_the_rows_belong_together(other, head):
    text = results.updated("Measured: never.\n\n## Runs\n\n| run |\n|---|\n", "A", [""], [["a"]], ABOUT)
    assert results.updated(text, "B", [""], [["b"]], ABOUT | other).startswith(f"Measured: {head}")


def test_a_table_names_the_builds_and_pythons_of_its_rows(root):
    results.save([_line(row, 1, 2, 3) for row in ROWS.values()], ABOUT, root)
    other = ABOUT | {"build": "interpreted", "Python": "unoptimized CPython 3.14"}
    results.save([_line(ROWS["interpreted-writes-20"], 1, 2)], other, root)
    text = (root / RESULTS).read_text()
    assert "## Overview\n\nBuild: compiled, on optimized CPython 3.11.\n\n|" in text
    both = r"compiled, on optimized CPython 3.11 \(run \d+\); interpreted, on unoptimized CPython 3.14 \(run"
    assert re.search(rf"## An ordinary day\n\nBuild: {both}", text)


def test_a_deleted_row_leaves_the_results(root):
    results.save([_line(ROWS["put-1"], 1, 2, 3)], ABOUT | {"commit": "Gone"}, root)
    file = root / results.SAVED
    file.write_text(file.read_text().replace('"put-1"', '"deleted"'))
    results.write_pages(root)
    assert not re.search(f"Gone|{ROWS['put-1'].title}", (root / RESULTS).read_text())


def test_the_cost_of_authentication_is_the_median_of_the_pairs():
    rounds = [Sample(30.0, auth_ratio=ratio) for ratio in (1.1, 3.0, 1.25)]
    assert _shown(report.lines({"jwt-get": dict.fromkeys(SERVERS, rounds)}, 3), SERVERS).count("1.25") == 3


def test_the_sizing_page_gets_the_nodes_of_one_core(root):
    results.save([_line(ROWS["node-leases"], 250, 125, 48)], ABOUT, root)
    page = (root / results.SIZING_PAGE).read_text()
    assert "core:** about 210,000 for the compiled build, and 40,000 for etcd.\n" in page


def test_the_results_do_not_mention_an_added_build(monkeypatch, root):
    added = "--add", "former=/opt/a former", "--servers=etcd,interpreted,compiled,former"
    monkeypatch.setattr("sys.argv", ["bench", *added, "--rounds", "3"])
    line = Line(ROWS["put-1"], dict.fromkeys((*SERVERS, "former"), [Sample(1)] * ROUNDS))
    results.save([line], report.about("bench"), root)
    text = (root / RESULTS).read_text()
    assert "`python -m bench --rounds 3`" in text
    assert "former" not in text + (root / results.SAVED).read_text()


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
    line = Line(ROWS["reconnect"], {"etcd": [etcd], "compiled": [ours]})
    assert "9.00 s, 1 election, 3 failed requests " in _shown([line], SERVERS)
    assert line.shown("compiled") == f"5.00 s, {elections} elections"
    assert report.verdict(line)[1] == ("no" if elections else "yes")


def test_the_sizing_page_gets_the_limit_and_the_cores_of_etcd(root):
    results.save([_line(ROWS["kubernetes-deadlines"], 1200, 900, 300)], ABOUT, root)
    page = (root / results.SIZING_PAGE).read_text()
    assert "| CPU time: a Kubernetes request, with deadlines | 1,200 µs | 300 µs | 3,300/s | 4.0 |" in page


def test_a_run_without_rows_is_removed(root):
    results.record("New", ("step", "time"), [("a", "1 s"), ("b", "1 s")], ABOUT, root)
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
    assert text.startswith(f"## New\n\nBuild: compiled, on optimized CPython 3.11.\n\n{table}\n## Runs\n")


def test_the_recorded_rows_exist_and_name_their_runs():
    text = (results.ROOT / RESULTS).read_text()
    for part in PARTS:
        assert set(results.read(text, part.section)) <= {row.title for row in ROWS.values()}
    sections = set(re.findall(r"^## (.*)", text, re.M)) - {"Runs"}
    assert all(results.read(text, section) for section in sections), "a method belongs in bench/README.md"
    assert not re.search(r"highest gauge|^\| CPU time.*p50", text, re.M)
    used = {row[-1] for section in sections for row in results.read(text, section).values()}
    assert used == set(results.read(text, "Runs"))
    assert not re.search(r"not recorded|\btargets?\b", text), "only results with known conditions belong here"


def test_the_pages_show_the_saved_results(root):
    results.write_pages(root)
    for page in PAGES:
        assert (root / page).read_text() == (results.ROOT / page).read_text(), "run python -m bench.results"


def test_every_default_row_is_recorded():
    assert not DEFAULTS - results.saved().keys(), "run make bench ARGS=--missing on a quiet machine"


def test_make_bench_measures_every_recorded_row():
    assert results.saved().keys() <= DEFAULTS, "delete the other rows from bench/results.json"
    runs = results.read((results.ROOT / RESULTS).read_text(), "Runs").values()
    modules = {re.search(r"python -m ([\w.]+)", " ".join(run))[1] for run in runs}
    assert modules <= everything.COMMANDS.keys()
