"""Parts in which ``go/kubernetes.go`` saturates one member, at the default log level.

With kubeadm's settings, the member has RSA keys and one port for gRPC and HTTP, and each API server opens a
connection for each resource. The other part gives HTTP its own port, as etcd recommends. etcd needs less CPU
time that way, so the sizing page uses that part.
"""

from functools import partial
from typing import Final

from bench.harness.model import COST, Bench, Part, Row, Sample
from bench.harness.parts import go_load

SECTION: Final = "TLS and Kubernetes"
_KUBEADM_FLAGS: Final = (
    "--snapshot-count=10000",
    "--watch-progress-notify-interval=5s",
    "--feature-gates=InitialCorruptCheck=true",
    "--listen-metrics-urls=http://127.0.0.1:0",
)


def _cost(load: str, bench: Bench) -> Sample:
    return go_load.own_cost(bench, load, bench.sizes.many // 5, "--settle")


KUBEADM, DEADLINES = (
    Row(load, title, COST, "µs", 0.35, partial(_cost, load), (go_load.OWN_LOAD,))
    for load, title in (
        ("kubernetes-kubeadm", "CPU time: a Kubernetes request, with kubeadm's settings"),
        ("kubernetes-deadlines", "CPU time: a Kubernetes request, with deadlines"),
    )
)
_part: Final = partial(Part, has_tls=True, reads_log=True)
PARTS: Final = (
    _part("kubeadm", SECTION, [KUBEADM], flags=_KUBEADM_FLAGS, has_one_port=True, has_rsa_keys=True),
    _part("deadlines", SECTION, [DEADLINES]),
)
