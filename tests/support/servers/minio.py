"""A real MinIO on loopback, with one bucket."""

import subprocess
from contextlib import suppress
from pathlib import Path
from urllib.request import urlopen

from tests.support import peers
from tests.support.ports import free_port
from tests.support.waiting import wait_until

BUCKET = "backups"


class Minio:
    """The server. ``env`` has the variables of its clients. It may be stopped and started again."""

    def __init__(self, directory: Path):
        self._directory = directory
        self._address = f"127.0.0.1:{free_port()}"
        self._process = None
        self.env = {
            "AWS_ENDPOINT_URL": f"http://{self._address}",
            "AWS_ACCESS_KEY_ID": "kvorum",
            "AWS_SECRET_ACCESS_KEY": "only-for-tests",
        }
        (directory / "data" / BUCKET).mkdir(parents=True)

    def start(self):
        env = {
            "HOME": str(self._directory),
            "MINIO_ROOT_USER": self.env["AWS_ACCESS_KEY_ID"],
            "MINIO_ROOT_PASSWORD": self.env["AWS_SECRET_ACCESS_KEY"],
            "MINIO_UPDATE": "off",
            "MINIO_BROWSER": "off",
            "MINIO_CI_CD": "on",  # it reserves less memory, and accepts the system's disk
        }
        command = [peers.program(peers.MINIO), "server", "--quiet", "--address", self._address, "data"]
        self._process = subprocess.Popen(command, env=env, cwd=self._directory, stdin=subprocess.DEVNULL)
        wait_until(self._is_ready, "MinIO serves", 60)
        return self

    def _is_ready(self):
        with suppress(OSError), urlopen(f"http://{self._address}/minio/health/cluster", timeout=5):
            return True
        return False

    def stop(self):
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def __enter__(self):
        try:
            return self.start()
        except BaseException:
            self.stop()
            raise

    def __exit__(self, *_):
        self.stop()
