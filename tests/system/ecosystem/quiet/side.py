"""One side of the comparison: three members, the routes to them, and the processes that use them."""

import re
import socket
import subprocess
from contextlib import ExitStack

from tests.support.cluster import forming
from tests.support.ports import free_port
from tests.support.process import clean_environment
from tests.support.waiting import wait_until

WATCHED = "watched"
NGINX = "behind nginx"
_WAIT_SECONDS = 60
_NGINX_SETTINGS = """
daemon off; master_process off; pid nginx.pid; error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp;
    uwsgi_temp_path temp; scgi_temp_path temp;
    upstream members {{ {servers} }}
    server {{ listen 127.0.0.1:{port} http2; location / {{ grpc_pass grpc://members; }} }}
}}
"""


class Child:
    """A process whose output is kept in two files."""

    def __init__(self, command, stem):
        self._files = stem.with_suffix(".out"), stem.with_suffix(".err")
        with self._files[0].open("w") as out, self._files[1].open("w") as err:
            self.process = subprocess.Popen(
                command,
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=out,
                stderr=err,
                cwd=stem.parent,
                env=clean_environment(),
            )

    def lines(self, pattern=".+"):
        """Return the complete lines of the standard output that match."""
        return re.findall(rf"(?m)^({pattern})\n", self._files[0].read_text())

    def check_running(self):
        status = self.process.poll()
        assert status is None, f"it exited with {status}: {self._files[1].read_text()[-200:]!r}"

    def wait(self, condition, what):
        """Wait for a condition, but fail at once if the process has exited."""
        wait_until(lambda: self.check_running() or bool(condition()), what, _WAIT_SECONDS, 0.2)

    def check_events(self, expected):
        self.wait(lambda: self.lines(expected[-1]), expected[-1])
        seen = self.lines(r"event-\d+")
        assert seen == expected, f"it received {seen}"

    def close(self):
        self.process.kill()
        self.process.communicate()


class Side:
    """Kvorum or etcd, with its own gRPC proxy and command-line client. Everything ends with the stack."""

    def __init__(self, server, ctl, directory, stack: ExitStack):
        self.name, self.ctl, self._directory, self._stack = server.name, ctl, directory, stack
        self.cluster = self._form("members", [server] * 3)
        self.mirror = self._form("mirror", [server])
        self.events = []
        self.routes = {
            "directly": ",".join(member.url for member in self.cluster.members),
            NGINX: self._nginx(),
            "behind the gRPC proxy": self._proxy(server),
        }

    @property
    def client(self):
        """The connection through which the run itself reads and writes."""
        return self.cluster.client(self.cluster.live[0])

    def start(self, name, *command):
        child = Child(command, self._directory / re.sub(r"\W+", "-", name))
        self._stack.callback(child.close)
        return child

    def write_event(self):
        self.events.append(f"event-{len(self.events)}")
        self.client.put(WATCHED.encode(), self.events[-1].encode())

    def restart(self):
        """Restart one member after the other, and write an event while each is down."""
        for member in self.cluster.members:
            # etcdctl exits if it happens to resume its watch during an election.
            if member is self.cluster.wait_leader():
                self.cluster.lead(self.cluster.followers()[0])
                self.cluster.wait_leader()
            member.stop()
            self.write_event()
            member.start()
            self.cluster.wait_level()

    def _form(self, name, programs):
        directory = self._directory / name
        directory.mkdir(parents=True)
        # A hundred processes start beside the members, which must not cause an election.
        cluster = self._stack.enter_context(forming(directory, programs, ["--election-timeout=3000"]))
        self._stack.callback(lambda: (directory / "log").write_text(cluster.tails(10_000)))
        return cluster

    def _nginx(self):
        port = free_port()
        # By default nginx avoids a member after one failure, even the timeout of a quiet stream. It then
        # answers some calls with 502, by chance.
        servers = " ".join(f"server {member.endpoint} max_fails=0;" for member in self.cluster.members)
        (self._directory / "nginx.conf").write_text(_NGINX_SETTINGS.format(servers=servers, port=port))
        return _url(
            self.start("nginx", "nginx", "-e", "stderr", "-p", self._directory, "-c", "nginx.conf"), port
        )

    def _proxy(self, server):
        port = free_port()
        flags = [f"--{flag}=127.0.0.1:{port}" for flag in ("listen-addr", "advertise-client-url")]
        flags.append("--endpoints=" + ",".join(member.endpoint for member in self.cluster.members))
        return _url(self.start("proxy", *server.command, "grpc-proxy", "start", *flags), port)


def _url(child, port):
    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    child.wait(listens, f"a listener on port {port}")
    return f"http://127.0.0.1:{port}"


class User:
    """A library or command on one route. Its checks are methods that raise AssertionError."""

    def __init__(self, name, side, route):
        self.name, self.side, self.route = f"{name} {route}", side, route
        self.key = re.sub(r"\W+", "-", self.name)

    def start(self):
        raise NotImplementedError

    def checks(self):
        """Return the checks that follow every pause."""
        raise NotImplementedError

    def last_checks(self):
        """Return further checks that follow the last pause."""
        return []

    def forgive(self):
        """Forget the streams that the rolling restart has broken."""
