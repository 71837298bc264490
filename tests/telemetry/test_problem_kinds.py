"""The kinds of problems match the reference page and the modules that report them."""

import ast
import re

from kvorum.features.archive.planner import Work
from kvorum.member.integrity import states
from tests.support.declarations import KINDS, PROBLEMS_SCRIPT
from tests.system.docs.pages import ROOT, page

SOURCE = ROOT / "src" / "kvorum"
REPORTS = re.compile(r"problems\.(?:report|update|clear|poll)\(\s*(\"[\w-]+\"|[A-Z_]+\b)?")
TABLE = re.compile(r"^KINDS: Final = \{$.*?^\}$", re.MULTILINE | re.DOTALL)


def modules(pattern="**/*.py"):
    """Return the texts of the modules, without their tables of kinds."""
    paths = (path for path in SOURCE.glob(pattern) if path.parent.name != "telemetry")
    return [TABLE.sub("", path.read_text()) for path in paths]


def computed_kinds():
    actions = re.findall(r' action = "(\w+)"', "".join(modules("features/maintenance/*.py")))
    tasks = {action.replace("_", "-") for action in actions}
    return tasks | {f"archive-{work.value}" for work in Work} | set(states.PROBLEMS)


def test_the_manual_has_the_problems_waits_and_procedures_that_members_print():
    for path, fresh in PROBLEMS_SCRIPT["fresh_pages"]().items():
        assert path.read_text() == fresh, "run scripts/pages/problems_doc.py"


def test_each_kind_is_documented():
    text = page("docs/reference/problems.md").partition("<!-- end of problems -->")[0]
    assert re.findall(r"^\| \**`([\w-]+)`", text, re.MULTILINE) == sorted(KINDS)
    assert PROBLEMS_SCRIPT["DETAILS"].keys() <= KINDS.keys()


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


def test_each_feature_adds_its_kinds():
    """Otherwise its first report, which may be rare, would raise KeyError."""
    for folder in SOURCE.glob("features/*/"):
        text = "".join(path.read_text() for path in folder.glob("*.py"))
        assert bool(TABLE.search(text)) == ("problems.add_kinds(KINDS)" in text), folder.name
