"""Rows with a real Kubernetes API server (``make dist/kubernetes``) in front of three members."""

import json
import secrets
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from http import HTTPStatus
from http.client import HTTPSConnection
from typing import Final

from tests.support.certificates import Authority, Pair
from tests.support.ports import free_port
from tests.support.process import clean_environment
from tests.support.waiting import wait_until

from bench.harness.load.h2load import LoadError
from bench.harness.model import COST, Bench, Part, Row, Sample, one_of
from bench.harness.parts import footprint, kubernetes
from bench.harness.servers import ROOT, TurnTime

PROGRAM: Final = str(ROOT / "dist" / "kubernetes" / "bin" / "kube-apiserver")
_CLIENTS: Final = 4
_WAIT_SECONDS: Final = 120
_NAMESPACE: Final = "/api/v1/namespaces/default"

Connect = Callable[[], HTTPSConnection]


def _command(bench: Bench, port: int, authority: Authority, pair: Pair) -> list[str]:
    ca, cert, key = (flag.partition("=")[2] for flag in bench.tls_flags)
    flags = {
        "etcd-servers": ",".join(member.url for member in bench.cluster.members),
        "etcd-cafile": ca,
        "etcd-certfile": cert,
        "etcd-keyfile": key,
        "bind-address": "127.0.0.1",
        "advertise-address": "127.0.0.1",
        "secure-port": port,
        "endpoint-reconciler-type": "none",
        "tls-cert-file": pair.cert,
        "tls-private-key-file": pair.key,
        "client-ca-file": authority.path,
        "service-account-issuer": "bench",
        "service-account-key-file": pair.cert,
        "service-account-signing-key-file": pair.key,
        "service-cluster-ip-range": "10.96.0.0/16",
    }
    return [PROGRAM, *(f"--{name}={value}" for name, value in flags.items())]


def _status(connection: HTTPSConnection, path: str, body: bytes | None = None) -> int:
    connection.request("POST" if body else "GET", path, body, {"Content-Type": "application/json"})
    response = connection.getresponse()
    response.read()
    return response.status


@contextmanager
def _serving(bench: Bench) -> Iterator[Connect]:
    """Run an API server, and warm it up. Yields a function that connects to it."""
    port, authority, log = free_port(), Authority(bench.scratch / "kubernetes"), bench.scratch / "api.log"
    pair = authority.issue("apiserver")
    connect = partial(
        HTTPSConnection, "127.0.0.1", port, timeout=_WAIT_SECONDS, context=authority.context(pair)
    )

    def is_ready() -> bool:
        if process.poll() is not None:
            raise LoadError(f"the API server has exited: {log.read_text()[-500:]}")
        with suppress(OSError), closing(connect()) as connection:
            return all(_status(connection, path) == HTTPStatus.OK for path in ("/readyz", _NAMESPACE))
        return False

    command = _command(bench, port, authority, pair)
    with log.open("w") as file, subprocess.Popen(command, env=clean_environment(), stderr=file) as process:
        try:
            wait_until(is_ready, "the start of the API server", _WAIT_SECONDS, 0.2)
            _create(connect, bench.sizes.objects // 10)
            yield connect
        finally:
            process.kill()


def _create(connect: Connect, objects: int) -> None:
    def send(first: int) -> None:
        with closing(connect()) as connection:
            for _ in range(first, objects, _CLIENTS):
                body = {"metadata": {"name": secrets.token_hex(8)}, "data": {"text": secrets.token_hex(1000)}}
                status = _status(connection, f"{_NAMESPACE}/configmaps", json.dumps(body).encode())
                if status != HTTPStatus.CREATED:
                    raise LoadError(f"the API server has refused an object with the status {status}")

    with ThreadPoolExecutor(_CLIENTS) as pool:
        list(pool.map(send, range(_CLIENTS)))


def _measure(bench: Bench) -> dict[str, Sample]:
    connect, before = bench.helper(partial(_serving, bench)), bench.revision()
    used = TurnTime(*(member.pid for member in bench.cluster.members))
    _create(connect, bench.sizes.objects)
    if bench.revision() < before + bench.sizes.objects:
        raise LoadError("the cluster has fewer revisions than the API server has created objects")
    return {"api-objects": Sample(used.per_request(1) / 1e6), "api-memory": footprint.resident(bench)}


_ROWS: Final = tuple(
    Row(name, title, COST, unit, target, one_of(_measure, name), (PROGRAM,))
    for name, title, unit, target in (
        ("api-objects", "CPU time: a Kubernetes API server creates 2,000 objects", "s", 0.6),
        ("api-memory", "Memory: a member behind a Kubernetes API server", "MiB", None),
    )
)
PART: Final = Part("api-server", kubernetes.SECTION, _ROWS, (0, 0, 0), has_tls=True, reads_log=True)
