"""PyTorch's elastic launcher: its agents find each other in etcd, through API v2."""

import subprocess
from pathlib import Path
from typing import Final, final

from tests.support.process import clean_environment, kvorum
from tests.system.ecosystem.environments import build_once, pip_install
from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.stages import lead_through
from tests.system.ecosystem.tools import SOURCES, call

_VERSION: Final = "2.13.0"
_PACKAGES: Final = ("python=3.12", f"pytorch-cpu={_VERSION}")
_CLIENT: Final = "python-etcd==0.4.5"


def _install(directory: Path) -> None:
    """Install PyTorch from conda-forge: the package on PyPI needs gigabytes of libraries for GPUs."""

    def build() -> None:
        environment = directory / "environment"
        call("micromamba", "create", "-y", "-p", environment, "-c", "conda-forge", *_PACKAGES)
        pip_install(environment, _CLIENT)

    build_once(directory, (*_PACKAGES, _CLIENT), build)


@final
class _Launcher:
    """Two agents with one worker each, and then PyTorch's own way to start a member."""

    def __init__(self, installed: Path, store: Store, data: Path) -> None:
        self._python: Final = installed / "environment/bin/python"
        self._store: Final = store
        self._data: Final = data
        self._environment: Final = clean_environment(
            {
                "GLOO_SOCKET_IFNAME": "lo",
                "OMP_NUM_THREADS": "1",
                "TORCH_DISABLE_SHARE_RDZV_TCP_STORE": "1",  # it would listen on all interfaces
                "TORCHELASTIC_ETCD_BINARY_PATH": kvorum().command[0],
            }
        )

    def workers_meet_with_etcd_v2(self) -> None:
        self._train("etcd-v2")

    def workers_meet_with_etcd(self) -> None:
        self._train("etcd")

    def EtcdServer_starts_Kvorum(self) -> None:
        script = (SOURCES / "pytorch/server.py", self._data / "server")
        subprocess.run([self._python, *script], env=self._environment, check=True)

    def _train(self, backend: str) -> None:
        """Start two agents, which use different members if there are several."""
        directory = self._data / backend
        directory.mkdir()
        agents = [
            subprocess.Popen(self._agent(backend, address, directory), env=self._environment)
            for address in (self._store.addresses[0], self._store.addresses[-1])
        ]
        assert [agent.wait() for agent in agents] == [0, 0]
        assert (directory / "ended").exists()
        assert [(directory / f"sum-{rank}").read_text() for rank in range(2)] == ["21", "21"]

    def _agent(self, backend: str, address: str, directory: Path) -> list[str | Path]:
        return [
            self._python,
            "-m",
            "torch.distributed.run",
            "--nnodes=2",
            "--nproc-per-node=1",
            "--max-restarts=3",
            "--local-addr=127.0.0.1",
            "--rdzv-id=training",
            f"--rdzv-backend={backend}",
            f"--rdzv-endpoint={address}",
            SOURCES / "pytorch/worker.py",
            directory,
        ]


def _run(installed: Path, store: Store, data: Path) -> Outcome:
    launcher = _Launcher(installed, store, data)
    return lead_through(
        [
            launcher.workers_meet_with_etcd_v2,
            launcher.workers_meet_with_etcd,
            launcher.EtcdServer_starts_Kvorum,
        ]
    )


PROGRAMS: Final = (
    Program(
        name="PyTorch elastic (API v2)",
        version=_VERSION,
        needs=("micromamba",),
        install=_install,
        run=_run,
    ),
)
