"""Vault, which keeps its secrets and the lock of its active server in etcd: a failover."""

import json
import subprocess
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Final
from urllib.request import urlopen

from tests.support.ports import free_port
from tests.support.waiting import wait_until
from tests.system.ecosystem.environments import build_once
from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.stages import lead_through
from tests.system.ecosystem.tools import call

_VERSION: Final = "2.0.1"
_ACTIVE: Final = 200
_STANDBY: Final = 429
_WAIT_SECONDS: Final = 120


class Server:
    def __init__(self, installed, store, directory, **login):
        self.address, self.token = f"127.0.0.1:{free_port()}", ""
        forwarding = f"127.0.0.1:{free_port()}"
        storage = {"address": ",".join(store.urls), "etcd_api": "v3", "ha_enabled": "true", **login}
        settings = {
            "storage": {"etcd": storage},
            "listener": {
                "tcp": {"address": self.address, "cluster_address": forwarding, "tls_disable": True}
            },
            "api_addr": f"http://{self.address}",
            "cluster_addr": f"https://{forwarding}",
            "disable_mlock": True,
        }
        directory.mkdir()
        (directory / "vault.json").write_text(json.dumps(settings))
        # Vault inherits no variable that names another server, and its libraries look for no keyring.
        env = {"HOME": str(directory), "DBUS_SESSION_BUS_ADDRESS": f"unix:path={directory}/none"}
        command = [installed / "conda/bin/vault", "server", "-config=vault.json"]
        self.process = subprocess.Popen(command, cwd=directory, env=env)
        self.wait_for("sys/seal-status", 200)

    def ask(self, path, body=None):
        status, text = self._request(path, body)
        assert status in (200, 204), (path, status, text)
        return json.loads(text or "{}")

    def wait_for(self, path, status):
        def answers():
            assert self.process.poll() is None, "Vault has exited"
            try:
                return self._request(path, None)[0] == status
            except ConnectionRefusedError:
                return False

        wait_until(answers, f"status {status} of {path}", _WAIT_SECONDS, 0.2)

    def _request(self, path, body):
        with closing(HTTPConnection(self.address, timeout=_WAIT_SECONDS)) as connection:
            method, text = ("POST", json.dumps(body)) if body else ("GET", None)
            connection.request(method, f"/v1/{path}", text, {"X-Vault-Token": self.token})
            response = connection.getresponse()
            return response.status, response.read()


def _install(installed: Path) -> None:
    create = "micromamba", "create", "-q", "-y", "-c", "conda-forge", f"vault={_VERSION}"
    build_once(installed, create, lambda: call(*create, "-p", installed / "conda"))


def _run(installed: Path, store: Store, data: Path) -> Outcome:
    first, second = (Server(installed, store, data / name) for name in ("first", "second"))
    written = []

    def write(name):
        second.ask(f"secret/data/{name}", {"data": {"name": name}})
        written.append(name)

    def one_server_is_active_and_one_stands_by():
        made = first.ask("sys/init", {"secret_shares": 1, "secret_threshold": 1})
        for server, status in ((first, _ACTIVE), (second, _STANDBY)):
            server.token = made["root_token"]
            server.ask("sys/unseal", {"key": made["keys"][0]})
            server.wait_for("sys/health", status)

    def a_secret_is_written_through_the_standby():
        first.ask("sys/mounts/secret", {"type": "kv", "options": {"version": "2"}})
        second.wait_for("secret/config", 200)
        write("before")

    def secrets_are_written_after_each_member_restarts():
        for place in range(len(store.addresses)):
            urlopen(f"{store.control}/stop/{place}").close()
            urlopen(f"{store.control}/start").close()
            second.wait_for("secret/metadata?list=true", 200)  # Vault does not cache a list
            write(f"member-{place}")

    def the_standby_takes_over_with_all_secrets():
        first.process.kill()
        second.wait_for("sys/health", _ACTIVE)
        second.wait_for("secret/config", 200)
        write("after")
        assert second.ask("secret/metadata?list=true")["data"]["keys"] == sorted(written)
        for name in written:
            assert second.ask(f"secret/data/{name}")["data"]["data"] == {"name": name}

    return lead_through(
        [
            one_server_is_active_and_one_stands_by,
            a_secret_is_written_through_the_standby,
            secrets_are_written_after_each_member_restarts,
            the_standby_takes_over_with_all_secrets,
        ]
    )


PROGRAMS: Final = (Program(name="Vault", version=_VERSION, needs=["micromamba"], install=_install, run=_run),)
