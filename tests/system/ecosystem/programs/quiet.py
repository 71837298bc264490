"""The quiet run, which uses the installations of the clients in each language."""

import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from tests.support import peers
from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.programs import go, java, node, python_etcd3, rust
from tests.system.ecosystem.quiet.comparison import compare
from tests.system.ecosystem.tools import SOURCES

CLIENTS: Final = {module: module.PROGRAMS[0] for module in (go, java, node, python_etcd3, rust)}


def install_beside(installed: Path, clients: Iterable[Program] = CLIENTS.values()) -> None:
    for client in clients:
        directory = installed.with_name(client.slug)
        directory.mkdir(exist_ok=True)
        client.install(directory)


def drivers(installed: Path) -> dict[str, list[str | Path]]:
    home = {module: installed.with_name(client.slug) for module, client in CLIENTS.items()}
    driver = SOURCES / "quiet/driver.py"
    return {
        "Java": ["java", "-XX:TieredStopAtLevel=1", "-Xmx128m", "-cp", java.class_path(home[java]), "Quiet"],
        "Go": [home[go] / "quiet"],
        "Node": ["node", home[node] / "quiet.js"],
        "Rust": [home[rust] / "target/debug/examples/quiet"],
        "python-etcd3": [home[python_etcd3] / "bin/python", driver, "etcd3"],
        "kvorum.client": [sys.executable, driver, "kvorum.client"],
        "kvorum.etcd3": [sys.executable, driver, "kvorum.etcd3"],
    }


def _run(installed: Path, store: Store, data: Path) -> Outcome:
    return compare(drivers(installed), data)


PROGRAMS: Final = (
    Program(
        name="quiet clients",
        needs=[
            "nginx",
            peers.ETCD_3_7,
            peers.ETCDCTL_3_7,
            *(need for client in CLIENTS.values() for need in client.needs),
        ],
        install=install_beside,
        run=_run,
        starts_members=True,
        limit_seconds=1800,
    ),
)
