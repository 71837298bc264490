"""Check the source against the rules in ``tests/tidy``, so that no reviewer has to.

Each test lists all offences of its kind at once, as ``file:line: what (why)``.
"""

import ast
import re
import tomllib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final

import pytest

from tests.tidy import compiled, compiled_samples, rules, words
from tests.tidy.rules import Long
from tests.tidy.source import (
    PACKAGE,
    ROOT,
    functions,
    imports,
    in_package,
    make_targets,
    modules,
    name_of,
    parsed,
    text_of,
    tree,
)

pytestmark = pytest.mark.tidy

SOURCE: Final = modules("src/kvorum")
PYTHON: Final = (*SOURCE, *modules("tests"), *modules("bench"), *modules("scripts"))


def none_of(offences: Iterable[str]) -> None:
    """Fail if there are offences, and list them."""
    listed = list(offences)
    assert not listed, "\n" + "\n".join(listed)


def matches(pattern: str, files: Iterable[Path]) -> Iterator[tuple[Path, int, str]]:
    """Yield file, line number and text of each line in which the pattern is found."""
    search = re.compile(pattern).search
    for path in files:
        for number, line in enumerate(text_of(path).splitlines(), 1):
            if search(line):
                yield path, number, line.strip()


# --- imports -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("core", rules.CORES, ids=lambda core: core.prefixes[0])
def test_cores_import_no_files_sockets_or_clocks(core: rules.Core) -> None:
    none_of(
        f"{name_of(path)}:{line}: imports {name} ({core.reason})"
        for path in SOURCE
        if in_package(path).startswith(core.prefixes)
        for line, name in imports(path)
        if name.split(".")[0] in core.banned
    )


@pytest.mark.parametrize("rule", rules.ONLY_IN, ids=lambda rule: rule.pattern)
def test_code_that_belongs_in_one_place(rule: rules.OnlyIn) -> None:
    files = [path for path in SOURCE if not rule.places or not in_package(path).startswith(rule.places)]
    none_of(
        f"{name_of(path)}:{line}: {text} ({rule.reason})" for path, line, text in matches(rule.pattern, files)
    )


def test_an_error_is_not_taken_for_a_missing_file() -> None:
    files = [path for path in SOURCE if in_package(path) != "base/presence.py"]
    none_of(
        f"{name_of(path)}:{line}: {text} (use base/presence.py)"
        for path, line, text in matches(r"(?<!\bentry)\.(?:exists|is_dir|is_file)\(\)", files)
    )


# --- compiled modules --------------------------------------------------------------------------------------

COMPILED: Final = {
    name: PACKAGE / f"{name}.py" for name in text_of(ROOT / "scripts/package/compiled_modules.txt").split()
}


def test_compiled_modules_avoid_what_mypyc_gets_wrong() -> None:
    reviewed = {
        (rule, module, function)
        for rule, places in compiled.REVIEWED.items()
        for module, (names, _) in places.items()
        for function in names.split()
    }
    found = {
        (rule, module, function): f"{name_of(path)}:{line}: {rule.__name__}: {rule.__doc__}"
        for module, path in COMPILED.items()
        for rule, function, line in compiled.offences(parsed(path))
    }
    none_of(message for place, message in found.items() if place not in reviewed)
    none_of(f"{module}: take {function} off REVIEWED" for _, module, function in reviewed - found.keys())


@pytest.mark.parametrize(("rule", "wrong", "right"), compiled_samples.SAMPLES)
def test_a_rule_for_compiled_modules_finds_its_construct(rule: str, wrong: str, right: str) -> None:
    assert {found.__name__ for found, _, _ in compiled.offences(ast.parse(wrong))} == {rule}
    assert not list(compiled.offences(ast.parse(right)))


def test_each_rule_for_compiled_modules_has_a_sample_and_is_documented() -> None:
    every = (*compiled.FUNCTION_RULES, *compiled.CLASS_RULES, compiled.recursion, compiled.lazy_import)
    names = {rule.__name__ for rule in every}
    assert names == {rule for rule, _, _ in compiled_samples.SAMPLES}
    page = text_of(ROOT / "docs/design/compiled-modules.md")
    none_of(name for name in names if f"`{name}`" not in page)


def test_a_compiled_base_of_an_interpreted_class_has_a_mark() -> None:
    closed = {
        cls
        for name, path in COMPILED.items()
        for cls in compiled.closed_classes(f"kvorum.{name.replace('/', '.')}", parsed(path))
    }
    none_of(
        f"{name_of(path)}:{line}: give {base} the mark @mypyc_attr(allow_interpreted_subclasses=True)"
        for path in set(SOURCE).difference(COMPILED.values())
        for line, base in compiled.base_classes(parsed(path))
        if base in closed
    )


def test_a_base_without_a_mark_is_found() -> None:
    bases = "class A: ...\n@mypyc_attr(allow_interpreted_subclasses=True)\nclass B: ..."
    user = "from p import m\nfrom p.m import A, B\nclass C(A[int]): ...\nclass D(B): ...\nclass E(m.A): ..."
    closed = set(compiled.closed_classes("p.m", ast.parse(bases)))
    assert [line for line, base in compiled.base_classes(ast.parse(user)) if base in closed] == [3, 5]


# --- size --------------------------------------------------------------------------------------------------


def _ratchet(lengths: Mapping[str, int], limit: Callable[[str], int], exceptions: Mapping[str, Long]) -> None:
    """Fail if a length is above its limit, or if an exception is no longer needed."""

    def offences() -> Iterator[str]:
        for name, lines in lengths.items():
            ceiling = exceptions[name].lines if name in exceptions else limit(name)
            if lines > ceiling:
                yield f"{name}: {lines} lines, {ceiling} allowed"
        for name in exceptions:
            if lengths.get(name, 0) <= limit(name):
                yield f"{name}: is listed as too long and isn't; take it off the list"

    none_of(offences())


def _is_test(name: str) -> bool:
    return name.startswith("tests/")


def test_files_are_short() -> None:
    _ratchet(
        {name_of(path): text_of(path).count("\n") for path in PYTHON},
        lambda name: rules.MAX_TEST_FILE_LINES if _is_test(name) else rules.MAX_FILE_LINES,
        rules.LONG_FILES,
    )


def test_folders_are_small() -> None:
    """``kvorum.proto`` is public, and has a generated module for each of etcd's files."""
    counts = Counter(name_of(path.parent) for path in PYTHON if path.name != "__init__.py")
    del counts["src/kvorum/proto"]
    none_of(f"{name}: {count} modules" for name, count in counts.items() if count > rules.MAX_FOLDER_MODULES)


def test_functions_are_short() -> None:
    _ratchet(
        {f"{name_of(path)}::{name}": lines for path in PYTHON for name, lines in functions(path)},
        lambda name: rules.MAX_TEST_FUNCTION_LINES if _is_test(name) else rules.MAX_FUNCTION_LINES,
        rules.LONG_FUNCTIONS,
    )


def test_a_list_of_exceptions_only_shrinks() -> None:
    listed = {"a": Long(20, "why")}
    _ratchet({"a": 15, "b": 10}, lambda _: 10, listed)
    for lengths in ({"a": 21}, {"a": 10}, {"a": 15, "b": 11}, {}):
        with pytest.raises(AssertionError):
            _ratchet(lengths, lambda _: 10, listed)


# --- words -------------------------------------------------------------------------------------------------


def test_a_type_ignore_names_its_error() -> None:
    none_of(
        f"{name_of(path)}:{line}: {text}"
        for path, line, text in matches(r"#\s*type:\s*ignore(?!\[)", PYTHON)
        if path != Path(__file__)
    )


def test_no_test_is_skipped_or_expected_to_fail() -> None:
    none_of(
        f"{name_of(path)}:{line}: {text}"
        for path, line, text in matches(r"\bpytest\.(?:mark\.)?(?:skip|skipif|xfail|importorskip)\b", PYTHON)
        if name_of(path) not in ("tests/test_tidy.py", "tests/support/peers.py")
    )


def test_no_test_reads_a_cpu_clock() -> None:
    """CPU time varies with the load of the machine. ``tests/support/counting`` counts work instead."""
    found = list(matches(rules.CPU_CLOCKS, modules("tests")))
    none_of(
        f"{name_of(path)}:{line}: {text} (count the work, or measure it in bench)"
        for path, line, text in found
        if name_of(path) not in rules.CPU_CLOCK_USERS
    )
    assert rules.CPU_CLOCK_USERS.keys() <= {name_of(path) for path, _, _ in found}, "shorten the list"


def test_there_are_no_unfinished_notes() -> None:
    marks = r"\b(?:TO" + r"DO|FIX" + r"ME)\b"
    none_of(f"{name_of(path)}:{line}: {text}" for path, line, text in matches(marks, tree()))


def test_there_are_no_paths_of_a_developers_machine() -> None:
    places = (
        r"(?<![\w.])/(?:home|root|Users|work)/\w|\bfile:/"
        + r'//(?!PATH|mnt/backups?\b|[{"])|pythonhosted|artifactory|(?:index|find)[-_]url\s*='
    )
    none_of(
        f"{name_of(path)}:{line}: {text[:100]}"
        for path, line, text in matches(places, tree())
        if path != Path(__file__)
    )


def test_texts_name_their_subject() -> None:
    """No text contains a phrase of ``tests/tidy/words.py``."""
    none_of(
        f"{name_of(path)}:{line}: {text}"
        for path in (*PYTHON, *modules("examples"), *(path for path in tree() if path.suffix == ".md"))
        for line, text in words.offences(path)
    )


def test_users_see_the_words_of_the_field() -> None:
    """No document, message or text of the console contains a retired phrase."""
    shown = re.compile(r"\.md$|^deploy/|^src/kvorum/(?!sim/).*\.py$|/static/texts/")
    none_of(
        f"{name_of(path)}:{line}: {text}"
        for path in tree()
        if shown.search(name_of(path))
        for line, text in words.retired(path)
    )


def test_a_retired_phrase_is_found_in_a_message_but_not_in_a_comment(tmp_path: Path) -> None:
    file = tmp_path / "sample.py"
    file.write_text('# a chore\nx = (\n    "it does not "\n    f"answer {y}"\n)\n')
    assert [line for line, _ in words.retired(file)] == [3]


def test_phrases_are_found_across_lines(tmp_path: Path) -> None:
    file = tmp_path / "sample.py"
    phrase = ("is", "told")
    file.write_text('"""Fine.\n\nIt {}\n{}.\n"""\n\nx = 1  # It {}\n# {}.\n'.format(*phrase, *phrase))
    assert [line for line, _ in words.offences(file)] == [3, 7]


# --- documents and tables -----------------------------------------------------------------------------------


def test_docstrings_of_functions_begin_with_a_verb() -> None:
    """A property's docstring names its value instead."""

    def offences() -> Iterator[str]:
        for path in SOURCE:
            for node in ast.walk(parsed(path)):
                if not isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)) or node.name == "__init__":
                    continue
                first = (ast.get_docstring(node) or "Return").split()[0]
                is_property = any("property" in ast.unparse(each) for each in node.decorator_list)
                if not is_property and (first in rules.NO_VERBS or not first[0].isupper()):
                    yield f"{name_of(path)}:{node.lineno}: {node.name}: {first} ..."

    none_of(offences())


def test_a_public_class_name_is_used_once() -> None:
    """So that a search for the name finds one class.

    The names that the libraries for other programs offer are chosen for their users. They may repeat names of
    the server.
    """
    files: dict[str, list[str]] = {}
    for path in SOURCE:
        if name_of(path).startswith(("src/kvorum/client/", "src/kvorum/embed/", "src/kvorum/etcd3/")):
            continue
        for node in parsed(path).body:
            if isinstance(node, ast.ClassDef) and not node.name.startswith("_"):
                files.setdefault(node.name, []).append(name_of(path))
    none_of(f"{name}: {', '.join(found)}" for name, found in files.items() if len(found) > 1)


def test_every_package_has_a_docstring() -> None:
    none_of(
        f"{name_of(path)}: no docstring"
        for path in SOURCE
        if path.name == "__init__.py" and not ast.get_docstring(parsed(path))
    )


def test_every_package_and_test_folder_is_a_package() -> None:
    """Without it, two test modules of the same name in different folders would collide."""
    none_of(
        f"{name_of(folder)}: no __init__.py"
        for folder in sorted({path.parent for path in (*SOURCE, *modules("tests"), *modules("bench"))})
        if not (folder / "__init__.py").exists()
    )


def _limits(path: Path) -> Iterator[tuple[str, bool]]:
    """Yield the name of each limit, and whether a docstring follows it."""
    body = parsed(path).body
    for node, after in zip(body, [*body[1:], None], strict=True):
        if isinstance(node, ast.AnnAssign) and isinstance(node.target, ast.Name):
            documented = isinstance(after, ast.Expr) and isinstance(after.value, ast.Constant)
            yield node.target.id, documented
        else:
            assert not isinstance(node, ast.Assign), f"limits.py:{node.lineno}: limits are `NAME: Final = …`"


@pytest.mark.parametrize("module", [in_package(path) for path in SOURCE if path.name == "limits.py"])
def test_every_limit_has_a_reason_and_a_use(module: str) -> None:
    elsewhere = "\n".join(text_of(path) for path in SOURCE if in_package(path) != module)
    used = set(re.findall(r"\b[A-Z][A-Z0-9_]+\b", elsewhere))
    own = re.findall(r"\b[A-Z][A-Z0-9_]+\b", re.sub(r'"""(?s:.*?)"""|#.*', "", text_of(PACKAGE / module)))

    def offences() -> Iterator[str]:
        for name, documented in _limits(PACKAGE / module):
            if not documented:
                yield f"{module}: {name} has no reason below it"
            if name not in used and own.count(name) < 2:
                yield f"{module}: {name} is used nowhere"

    none_of(offences())


@pytest.mark.parametrize("lock", ["requirements/run.lock", "requirements/dev.lock"])
def test_locks_pin_everything_with_hashes(lock: str) -> None:
    text = (ROOT / lock).read_text()
    entries = re.split(
        r"\n(?=\S)", "\n".join(line for line in text.splitlines() if not line.strip().startswith("#"))
    )
    wanted = [entry for entry in entries if entry.strip()]
    assert wanted
    none_of(
        f"{lock}: {entry.splitlines()[0]}"
        for entry in wanted
        if not re.match(r"[\w.\[\]-]+==\S+ ", entry) or "--hash=sha256:" not in entry
    )
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    needed = [*project["dependencies"], *project["optional-dependencies"]["build"]]
    if "dev" in lock:
        needed += project["optional-dependencies"]["dev"]
    names = {_normalized(re.split(r"[=\[]", entry.strip())[0]) for entry in wanted}
    assert {_normalized(re.split(r"[><=;\[ ]", need)[0]) for need in needed} <= names


def _normalized(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def test_targets_named_in_documents_exist() -> None:
    targets = make_targets()
    none_of(
        f"{path.name}: make {target}"
        for path in sorted(ROOT.glob("*.md"))
        for target in re.findall(r"(?:`|^\s*\$?\s?)make ([a-z][a-z-]*)", text_of(path), re.MULTILINE)
        if target not in targets
    )


DESIGN: Final = (
    ROOT / "ARCHITECTURE.md",
    ROOT / "docs/using/raft.md",
    *sorted(ROOT.glob("docs/design/*.md")),
)


def named_in_the_design(pattern: str) -> list[tuple[Path, re.Match[str]]]:
    """Return each match in ARCHITECTURE.md and the design pages, with its page."""
    named = [(page, match) for page in DESIGN for match in re.finditer(pattern, text_of(page))]
    assert named
    return named


def test_files_named_in_the_design_exist() -> None:
    """A path in backticks must exist."""
    none_of(
        f"{name_of(page)}: {match[1]}"
        for page, match in named_in_the_design(r"`((?:[a-z0-9_]+/)*[a-z0-9_]+\.py|(?:[a-z0-9_]+/)+)`")
        if not any((base / match[1]).exists() for base in (PACKAGE, ROOT, ROOT / "src"))
    )


def test_classes_named_in_the_design_exist() -> None:
    """A class in backticks must exist, and so must the method named with it."""
    none_of(
        f"{name_of(page)}: {match[0]}"
        for page, match in named_in_the_design(r"`([A-Z]\w+[a-z])(?:\.([a-z_]+))?[`(]")
        if not any(
            f"\nclass {match[1]}" in text and (match[2] or "") in text for text in map(text_of, SOURCE)
        )
    )
