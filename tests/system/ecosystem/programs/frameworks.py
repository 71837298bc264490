"""The code of docs/using/frameworks.md in the real frameworks, each through a crash of the leader."""

import os
import re
import shutil
import signal
import subprocess
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from urllib.request import urlopen

from kvorum.client import Client, prefix
from tests.support.ports import free_port
from tests.support.waiting import wait_until
from tests.system.ecosystem.environments import installer
from tests.system.ecosystem.program import Outcome, Program
from tests.system.ecosystem.tools import SOURCES, environment

_PAGE = (SOURCES.parents[2] / "docs/using/frameworks.md").read_text()
_GUNICORN, _UWSGI = re.findall(r"^```sh\n(.*)\n```$", _PAGE, re.M)
_HOOKS = "--py-call-uwsgi-fork-hooks"
_DJANGO, _GEVENT = "django==6.1.4", "gevent==26.9.0"


class Project:
    """A directory with the files of the page, and the commands that run in it."""

    def __init__(self, installed, store, directory, etcd):
        self.store, self.directory, self.etcd = store, directory, etcd
        self.log, self.address = directory / "server.log", ""
        shutil.copytree(SOURCES / "frameworks", directory, dirs_exist_ok=True)
        for name, code in re.findall(r"^<!-- (\w+\.py) -->\n```python\n(.*?)^```$", _PAGE, re.M | re.S):
            (directory / name).write_text(code)
        ours = [path for path in sys.path if Path(path).name in ("site-packages", "src")]
        self.environment = environment(store) | {
            "ETCDCTL_ENDPOINTS": ",".join(store.addresses),
            "PATH": f"{installed}/bin:{os.environ['PATH']}",
            "PYTHONPATH": ":".join([*map(str, installed.glob("lib/*/site-packages")), *ours]),
            "HOME": str(directory),
        }

    def python(self, name):
        return subprocess.check_output(["python", name], cwd=self.directory, env=self.environment, text=True)

    @contextmanager
    def running(self, command):
        options = {"cwd": self.directory, "env": self.environment, "start_new_session": True}
        with self.log.open("w") as log:
            server = subprocess.Popen(command.split(), stdout=log, stderr=log, **options)
        try:
            yield
        finally:
            os.killpg(server.pid, signal.SIGKILL)
            server.wait()
            sys.stderr.write(self.log.read_text())

    @contextmanager
    def serving(self, command):
        self.address = f"127.0.0.1:{free_port()}"
        option = "--bind" if command.startswith("gunicorn") else "--disable-logging --http-socket"
        with self.running(f"{command} {option} {self.address}"):
            wait_until(self.ready, "the readiness check")
            yield

    def ready(self):
        with suppress(OSError):
            return self.get("ready")
        return None

    def get(self, path):
        with urlopen(f"http://{self.address}/{path}", timeout=40) as response:
            return response.read().decode()

    def crash_leader(self):
        urlopen(f"{self.store.control}/crash").close()
        self.etcd.get("config/greeting")  # a put is not repeated if it finds the broken connection

    def idle(self, seconds):
        """Wait until a lease that no one renews would have expired."""
        with Client(self.store.addresses) as other:
            lease = other.lease(seconds)
            lease.grant()
            other.put("idle", "", lease=lease)
        wait_until(lambda: self.etcd.get("idle") is None, "the expiry", poll_seconds=0.2)


def _django(command, project):
    with project.serving(command), ThreadPoolExecutor(6) as pool:
        assert set(pool.map(project.get, ["greet"] * 12)) == {"Hej"}
        project.crash_leader()
        project.etcd.put("config/greeting", "Hola")
        wait_until(lambda: set(pool.map(project.get, ["greet"] * 12)) == {"Hola"}, "the new greeting")
        assert project.get("hold") == "True"
        project.idle(4)
        assert project.etcd.count(prefix("locks/kept")) == 1
    assert not re.search("Traceback|start (uWSGI|it) with", project.log.read_text())


def _without_gevents_loop(project):
    with project.serving("uwsgi --master --gevent-early-monkey-patch --module wsgi"):
        assert "start uWSGI with --gevent" in project.log.read_text()
        assert project.get("greet") == "Hej"
        project.crash_leader()
        for greeting in ("Hola", "Salut"):
            project.etcd.put("config/greeting", greeting)
            project.idle(2)
            assert re.fullmatch(rf"{greeting} False|\w+ True", project.get("cached"))
        wait_until(lambda: project.get("cached") == "Salut False", "a current value")


def _forks(command, project):
    """With a queue of connections, a worker that deadlocks would leave the others to respond. So ask each."""
    with project.serving(f"{command} --processes 12 --module busy"):
        for _ in range(12):
            process, greeting = project.get("").split()
            assert greeting == "Hej"
            os.kill(int(process), signal.SIGSTOP)


def _celery(project):
    with project.running("celery --app worker worker --concurrency 1"):
        project.python("worker.py")


def _jupyter(project):
    project.python("notebook.py")


def _spawn(project):
    assert project.python("pool.py") == "['Hej']\n"


def _run(checks, installed, store, directory):
    failed = []
    with Client(store.addresses, timeout=60) as etcd:
        project = Project(installed, store, directory, etcd)
        for name, check in checks.items():
            sys.stderr.write(f"--- {name}\n")
            etcd.get("config/greeting")
            etcd.put("config/greeting", "Hej")
            etcd.delete(prefix("locks/"))
            try:
                check(project)
            except Exception:
                traceback.print_exc()
                failed.append(name)
    return Outcome(len(checks) - len(failed), failed)


def _servers(*commands):
    return {command: partial(_django, command) for command in commands}


_IN_UWSGI = _servers(
    _UWSGI,
    _UWSGI.replace(_HOOKS, "--lazy-apps"),
    f"{_UWSGI} --threads 2",
    _UWSGI.replace(_HOOKS, "--gevent 10 --gevent-early-monkey-patch"),
) | {
    "forks of a busy master": partial(_forks, "uwsgi --master"),
    "forks without a master": partial(_forks, "uwsgi"),
    "greenlets without --gevent": _without_gevents_loop,
}


def _program(name, packages, checks):
    return Program(name, (), installer(*packages), partial(_run, checks), packages[0].partition("==")[2])


PROGRAMS = [
    _program("Django in gunicorn", ["gunicorn==27.0.1", _DJANGO, _GEVENT], _servers(_GUNICORN)),
    # This is uWSGI as an extension module. The plain program needs a libpython, which our Python may lack.
    _program("Django in uWSGI", ["pyuwsgi==2.0.31", _DJANGO, _GEVENT], _IN_UWSGI),
    _program("Celery", ["celery==5.7.0", "numpy==2.6.0"], {"soft time limits": _celery, "spawn": _spawn}),
    _program("Jupyter's ipykernel", ["ipykernel==7.4.0", "numpy==2.6.0"], {"interrupts": _jupyter}),
]
