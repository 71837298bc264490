"""Patroni, which keeps the leader of PostgreSQL servers in etcd: a failover through each of etcd's APIs."""

import json
import os
import shutil
import subprocess
from collections.abc import Callable
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Final, final
from urllib.request import urlopen

import psutil
import yaml

from tests.support.ports import free_port
from tests.support.process import clean_environment
from tests.support.waiting import wait_until
from tests.system.ecosystem.environments import installer
from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.stages import lead_through

_VERSION: Final = "5.0.0"
_WAIT_SECONDS: Final = 120.0
"""The slowest stage waits for a TTL of 20 s, the shortest that Patroni accepts, and for PostgreSQL."""

_USER: Final = 65534
_AS_USER: Final = (
    "setpriv",
    f"--reuid={_USER}",
    f"--regid={_USER}",
    "--clear-groups",
    "--inh-caps=+dac_override",  # Python may be below /root
    "--ambient-caps=+dac_override",
)
"""PostgreSQL refuses to run as root. This runs a command as another user, who may read the same files."""


@final
class _Failover:
    """Two PostgreSQL servers, the first of which is killed while it leads."""

    def __init__(self, installed: Path, section: str, store: Store, data: Path) -> None:
        self.store: Final = store
        self.first: Final = Server(installed, data / "first", {section: {"hosts": list(store.addresses)}})
        self.second: Final = Server(installed, data / "second", {section: {"hosts": list(store.addresses)}})

    def the_first_server_leads(self) -> None:
        self.first.start()
        self.first.wait_for("primary")
        self.first.query("CREATE TABLE written (value text)")

    def the_second_server_follows(self) -> None:
        self.second.start()
        self.second.wait_for("replica")
        self.first.query("INSERT INTO written VALUES ('before')")
        self.second.wait_until_it_has("before")

    def the_first_server_leads_while_members_stop(self) -> None:
        for place in range(len(self.store.addresses)):
            urlopen(f"{self.store.control}/stop/{place}").close()
            self._change_settings({"maximum_lag_on_failover": 1_000_000 + place})
            self.first.wait_for("primary")
        urlopen(f"{self.store.control}/start").close()

    def _change_settings(self, change: dict[str, int]) -> None:
        """Let one server write to the store, and wait until the other one has read it."""
        _wait(lambda: self.first.ask("PATCH", "/config", change), "the first server writes")
        _wait(lambda: change.items() <= self.second.ask("GET", "/config").items(), "the second server reads")

    def the_second_server_is_promoted_after_a_crash(self) -> None:
        self.first.kill()
        self.second.wait_for("primary")
        self.second.query("INSERT INTO written VALUES ('after')")
        self.second.wait_until_it_has("before,after")

    def the_first_server_rejoins(self) -> None:
        self.first.start()
        self.first.wait_for("replica")
        self.first.wait_until_it_has("before,after")

    def the_servers_change_roles_on_request(self) -> None:
        request = {"leader": "second", "candidate": "first"}
        _wait(lambda: self.second.ask("POST", "/switchover", request), "the second server agrees")
        self.first.wait_for("primary")
        self.second.wait_for("replica")


@final
class Server:
    """One PostgreSQL server and the Patroni that controls it."""

    def __init__(self, installed: Path, directory: Path, store: dict[str, Any]) -> None:
        self._installed: Final = installed
        self._directory: Final = directory
        self._database: Final = directory / "database"
        self._programs: Final = Path(shutil.which("postgres") or "").resolve().parent
        self._port: Final = free_port()
        self._api_port: Final = free_port()
        self._patroni: subprocess.Popen[bytes] | None = None
        directory.mkdir()
        (directory / "patroni.yml").write_text(yaml.safe_dump(self._settings() | store))
        if os.geteuid() == 0:
            os.chown(directory, _USER, _USER)

    def _settings(self) -> dict[str, Any]:
        address, api = f"127.0.0.1:{self._port}", f"127.0.0.1:{self._api_port}"
        return {
            "scope": "kvorum",
            "name": self._directory.name,
            "restapi": {"listen": api, "connect_address": api},
            "bootstrap": {
                "dcs": {"ttl": 20, "loop_wait": 2, "retry_timeout": 9, "postgresql": {"use_pg_rewind": True}},
                "initdb": [{"encoding": "UTF8"}, {"locale": "C"}],
            },
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "data_dir": str(self._database),
                "bin_dir": str(self._programs),
                "pgpass": str(self._directory / "pgpass"),
                "authentication": {
                    "superuser": {"username": "admin", "password": "admin"},
                    "replication": {"username": "copier", "password": "copier"},
                },
                "parameters": {"unix_socket_directories": "", "shared_buffers": "16MB"},
                "pg_hba": ["host all all 127.0.0.1/32 md5", "host replication all 127.0.0.1/32 md5"],
            },
        }

    def start(self) -> None:
        """Start Patroni, which starts PostgreSQL."""
        command = [str(self._installed / "bin/patroni"), str(self._directory / "patroni.yml")]
        if os.geteuid() == 0:
            command = [*_AS_USER, *command]
        env = clean_environment({"HOME": str(self._directory)})
        self._patroni = subprocess.Popen(command, cwd=self._directory, env=env)

    def stop(self) -> None:
        """Stop Patroni, which stops PostgreSQL."""
        assert self._patroni is not None, "started"
        self._patroni.terminate()
        self._patroni.wait(_WAIT_SECONDS)

    def kill(self) -> None:
        """Kill Patroni, and then PostgreSQL."""
        assert self._patroni is not None, "started"
        self._patroni.kill()
        self._patroni.wait()
        postgres = psutil.Process(int((self._database / "postmaster.pid").read_text().split()[0]))
        others = postgres.children(recursive=True)  # they end by themselves without their parent
        postgres.kill()
        _, alive = psutil.wait_procs([postgres, *others], timeout=_WAIT_SECONDS)
        assert not alive, alive

    def wait_for(self, role: str) -> None:
        """Wait until Patroni says that the server runs in this role, "primary" or "replica"."""
        what = f"{self._directory.name} is {role}"
        _wait(lambda: self.ask("GET", f"/{role}").get("role") == role, what)

    def ask(self, method: str, path: str, body: object = None) -> dict[str, Any]:
        """Return the answer of Patroni's API, which is empty if the request failed."""
        connection = HTTPConnection("127.0.0.1", self._api_port, timeout=30)
        try:
            connection.request(method, path, json.dumps(body))
            answer = connection.getresponse()
            content = answer.read()
        except OSError:
            return {}
        finally:
            connection.close()
        if answer.status != 200:
            return {}
        return dict(json.loads(content)) if content.startswith(b"{") else {"said": content.decode()}

    def wait_until_it_has(self, values: str) -> None:
        """Wait until the table has these values, and no others."""
        query = "SELECT string_agg(value, ',' ORDER BY value DESC) FROM written"

        def has_them() -> bool:
            try:
                return self.query(query) == values
            except subprocess.CalledProcessError:  # Patroni may stop a new replica once more, for pg_rewind
                return False

        _wait(has_them, f"{self._directory.name} has {values}")

    def query(self, query: str) -> str:
        """Return the output of a query."""
        where = f"host=127.0.0.1 port={self._port} user=admin password=admin dbname=postgres"
        command = (self._programs / "psql", "-X", "--tuples-only", "--no-align", "-c", query, where)
        done = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True)
        return str(done.stdout).strip()


def _wait(look: Callable[[], object], what: str) -> None:
    wait_until(lambda: look() or None, what, _WAIT_SECONDS, poll_seconds=0.2)


def _program(api: str, section: str) -> Program:
    def run(installed: Path, store: Store, data: Path) -> Outcome:
        failover = _Failover(installed, section, store, data)
        stages: list[Callable[[], None]] = [
            failover.the_first_server_leads,
            failover.the_second_server_follows,
            failover.the_first_server_leads_while_members_stop,
            failover.the_second_server_is_promoted_after_a_crash,
            failover.the_first_server_rejoins,
            failover.the_servers_change_roles_on_request,
        ]
        return lead_through(stages)

    packages = (f"patroni[etcd3]=={_VERSION}", "psycopg[binary]==3.3.11", "python-etcd==0.4.5")
    return Program(
        name=f"Patroni ({api})", version=_VERSION, needs=("postgres",), install=installer(*packages), run=run
    )


PROGRAMS: Final = (_program("v3 gateway", "etcd3"), _program("API v2", "etcd"))
