"""nginx and HAProxy in front of one member, with a short timeout for idle streams and connections."""

import os
import signal
import socket
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

from tests.support import peers
from tests.support.ports import free_port
from tests.support.waiting import wait_until

KINDS = ("nginx", "haproxy-http", "haproxy-tcp")
_NGINX = """daemon off; pid nginx.pid; error_log stderr; worker_shutdown_timeout 1s; events {{}}
http {{
  access_log log; client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t;
  scgi_temp_path t; grpc_read_timeout {idle}s; client_body_timeout {idle}s; keepalive_timeout {idle}s;
  server {{ listen {front} http2; location / {{ grpc_pass grpc://{back}; }} }}
}}"""
_HAPROXY = """global
  maxconn 100
  hard-stop-after 1s
listen members
  mode {mode}
  log stdout format raw daemon
  option {mode}log
  timeout connect 10s
  timeout client {idle}s
  timeout server {idle}s
  bind {front} {protocol}
  server one {back} {protocol}
"""


@contextmanager
def balancing(kind, directory, member_endpoint, idle_seconds):
    """Run a balancer. Yields its ``endpoint`` and ``reload()``."""
    name, _, mode = kind.partition("-")
    home, port = Path(tempfile.mkdtemp(dir=directory)), free_port()
    settings = (_HAPROXY if mode else _NGINX).format(
        front=f"127.0.0.1:{port}",
        back=member_endpoint,
        idle=idle_seconds,
        mode=mode,
        protocol="proto h2" * (mode == "http"),
    )
    (home / "settings").write_text(settings)
    options = ["-W", "-db", "-f"] if mode else ["-e", "stderr", "-p", home, "-c"]
    command = [peers.program(name), *options, home / "settings"]
    with (home / "log").open("a") as log, subprocess.Popen(command, stdout=log, process_group=0) as running:
        try:
            wait_until(lambda: _listens(port))
            yield SimpleNamespace(
                endpoint=f"127.0.0.1:{port}",
                reload=lambda: running.send_signal(signal.SIGUSR2 if mode else signal.SIGHUP),
            )
        finally:
            os.killpg(running.pid, signal.SIGKILL)


def _listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
