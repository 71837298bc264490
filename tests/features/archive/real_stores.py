"""A real SeaweedFS and a real ``rclone serve s3`` on loopback, with the interface of ``Minio``."""

import json
import subprocess
from contextlib import suppress
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from tests.support import peers
from tests.support.ports import free_port
from tests.support.servers.minio import BUCKET, Minio
from tests.support.waiting import wait_until


class _OtherStore(Minio):
    def _run(self, *command):
        with (self._directory / "log").open("ab") as log:
            self._process = subprocess.Popen(
                command,
                env={"HOME": str(self._directory)},
                cwd=self._directory,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        wait_until(self._is_ready, f"{command[0]} serves", 120, poll_seconds=0.2)
        return self

    def _is_ready(self):
        try:
            urlopen(f"http://{self._address}/", timeout=5).close()
        except OSError as error:
            return isinstance(error, HTTPError)  # the request is not signed
        return True


class Rclone(_OtherStore):
    """Serves a local folder."""

    def start(self):
        keys = f"--auth-key={self.env['AWS_ACCESS_KEY_ID']},{self.env['AWS_SECRET_ACCESS_KEY']}"
        return self._run(peers.program(peers.RCLONE), "serve", "s3", f"--addr={self._address}", keys, "data")


class SeaweedFs(_OtherStore):
    """The master, a volume server, the filer and the S3 gateway in one process."""

    def __init__(self, directory: Path):
        super().__init__(directory)
        names = [f"{part}.port{kind}" for part in ("master", "volume", "filer") for kind in ("", ".grpc")]
        self._ports = {name: free_port() for name in (*names, "s3.port.grpc")}
        keys = {"accessKey": self.env["AWS_ACCESS_KEY_ID"], "secretKey": self.env["AWS_SECRET_ACCESS_KEY"]}
        user = {"name": "kvorum", "credentials": [keys], "actions": ["Read", "List", "Write"]}
        (directory / "s3.json").write_text(json.dumps({"identities": [user]}))

    def start(self):
        return self._run(
            peers.program(peers.SEAWEEDFS),
            *("server", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-dir=data"),
            *("-master.volumeSizeLimitMB=64", "-volume.max=32", "-volume.minFreeSpace=0"),
            *("-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", f"-s3.port={self._address.split(':')[1]}"),
            *("-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"),
            *(f"-{name}={port}" for name, port in self._ports.items()),
        )

    def _is_ready(self):
        """Write through the filer, which creates the bucket and needs all other parts."""
        url = f"http://127.0.0.1:{self._ports['filer.port']}/buckets/{BUCKET}/ready"
        with suppress(OSError), urlopen(Request(url, bytes(4096), method="PUT"), timeout=5):
            return super()._is_ready()
        return False
