"""jetcd, the Java client."""

from pathlib import Path
from typing import Final

from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.tools import SOURCES, call, pinned, run_tests

_RESULT: Final = r"ClientTest > (?P<test>\w+)\(\) :: (?P<result>SUCCESSFUL|FAILED|SKIPPED)"


def class_path(installed: Path) -> str:
    return f"{installed / 'classes'}:{installed / 'jars'}/*"


def _install(installed: Path) -> None:
    pom = SOURCES / "java" / "pom.xml"
    call("mvn", "-B", "-f", pom, "dependency:copy-dependencies", f"-DoutputDirectory={installed / 'jars'}")
    sources = (SOURCES / "java").glob("*.java")
    call("javac", "-cp", class_path(installed), "-d", installed / "classes", *sources)


def _run(installed: Path, store: Store, data: Path) -> Outcome:
    launcher = ["org.junit.platform.console.ConsoleLauncher", "execute", "--select-class=ClientTest"]
    options = ["--details=testfeed", "--disable-ansi-colors"]
    command = ["java", "-cp", class_path(installed), *launcher, *options]
    return run_tests(command, store, _RESULT, cwd=data)


PROGRAMS: Final = (
    Program(
        name="jetcd (Java)",
        version=pinned("java/pom.xml", r"jetcd-core</artifactId>\s*<version>(.+)</version>"),
        needs=["mvn", "java", "javac"],
        install=_install,
        run=_run,
    ),
)
