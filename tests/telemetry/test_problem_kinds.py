"""The catalogue of problems matches the reference page and the modules that report them."""

import ast
import re
import runpy

from kvorum.features.archive.planner import Work
from kvorum.member.integrity import states
from kvorum.telemetry.problem_kinds import KINDS
from tests.system.docs.pages import ROOT, page

SOURCE = ROOT / "src" / "kvorum"
REPORTS = re.compile(r"problems\.(?:report|update|clear|poll)\(\s*(\"[\w-]+\"|[A-Z_]+\b)?")


def modules(pattern="**/*.py"):
    return [path.read_text() for path in SOURCE.glob(pattern) if path.parent.name != "telemetry"]


def computed_kinds():
    actions = re.findall(r' action = "(\w+)"', "".join(modules("features/maintenance/*.py")))
    tasks = {action.replace("_", "-") for action in actions}
    return tasks | {f"archive-{work.value}" for work in Work} | set(states.PROBLEMS)


def test_each_kind_is_documented():
    script, text = (
        runpy.run_path(str(ROOT / "scripts" / "pages" / "problems_doc.py")),
        page("docs/reference/problems.md"),
    )
    assert script["fresh_page"]() == text, "run scripts/pages/problems_doc.py"
    assert re.findall(r"^\| \**`([\w-]+)`", text, re.MULTILINE) == sorted(KINDS)
    assert script["DETAILS"].keys() <= KINDS.keys()


def test_each_kind_has_a_summary_and_a_remedy():
    for name, kind in KINDS.items():
        assert re.fullmatch(r"[A-Z].+[^.]", kind.summary), name
        assert re.fullmatch(r"[A-Z].+\.", kind.advice), name


def test_each_kind_is_used():
    nodes = (node for text in filter(REPORTS.search, modules()) for node in ast.walk(ast.parse(text)))
    constants = {node.value for node in nodes if isinstance(node, ast.Constant)}
    assert not KINDS.keys() - constants - computed_kinds()


def test_no_kind_is_defined_elsewhere():
    reported = computed_kinds()
    for text in filter(REPORTS.search, modules()):
        assert not re.search(r"\b(Kind|Problem)\(|\bsummary=[f\"]", text), text.partition("\n")[0]
        constants = dict(re.findall(r'^(\w+): Final = (".*")$', text, re.MULTILINE))
        reported |= {constants.get(name, name).strip('"') for name in REPORTS.findall(text) if name}
    assert not reported - KINDS.keys()
