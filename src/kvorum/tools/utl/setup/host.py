"""This host's service: its state, its directories and its peers."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, final

from kvorum.base.presence import exists
from kvorum.config.service import Service, read_service
from kvorum.config.settings import Config
from kvorum.member.integrity.records import FileSystem, MemberRecords, NextStart
from kvorum.member.integrity.status import STATUS_PATH, PeerStatus, fingerprint
from kvorum.member.security import Security, SecurityError
from kvorum.member.start.joining import listed_peer_urls
from kvorum.net.http1.client import HttpClient
from kvorum.runtime.system.file_sync import make_folder
from kvorum.runtime.system.mounts import wait_for_mounts
from kvorum.storage import layout
from kvorum.storage.ownership import hand_over
from kvorum.storage.wal.disk import OsDisk
from kvorum.telemetry.log_outputs import FdOutput
from kvorum.telemetry.logging import CONSOLE, Logger
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.utl.cert.files import create_file

_PEER_SECONDS: Final = 5.0


def required_service(planned: Mapping[Path, Path] = frozendict()) -> Service:
    if service := read_service(planned):
        return service
    raise CtlError(
        EXIT_ERROR, "systemctl shows no kvorum.service; install the package, or run install-service"
    )


def systemctl(*words: str) -> None:
    """Do something to the service. Raises CtlError."""
    sys.stdout.flush()
    if subprocess.call(["systemctl", *words, "kvorum"]):
        raise CtlError(EXIT_ERROR, f"systemctl {' '.join(words)} kvorum failed; see journalctl -u kvorum")


@final
class LocalHost:
    """All methods may raise OSError."""

    def __init__(self, service: Service, config: Config) -> None:
        self.service: Final = service
        self.config: Final = config
        self.root: Final = Path(config.data_dir)
        self.records: Final = MemberRecords(config, FileSystem(OsDisk()))
        # Files that are written below a mount point would be hidden at the member's start.
        wait_for_mounts(
            (self.root, config.snap_path, config.wal_path), Logger([FdOutput(2)], format=CONSOLE).warn
        )

    def give(self, path: Path) -> None:
        user = self.service.user
        hand_over(path, os.stat_result((0, 0, 0, 0, user.pw_uid, user.pw_gid, 0, 0, 0, 0)))

    def make_folder(self, folder: Path) -> None:
        """Create a folder and its missing parents for the member's user."""
        missing = [each for each in (folder, *folder.parents) if not exists(each)]
        make_folder(folder)
        if missing:
            self.give(missing[-1])

    def ask_next_start(self, request: NextStart, peers: Sequence[PeerStatus] = ()) -> None:
        self.make_folder(self.root)
        path = self.root / layout.NEXT_START_FILE
        path.unlink(missing_ok=True)
        listed = (
            {str(url) for urls in self.config.initial_members().values() for url in urls} if peers else set()
        )
        added = (f"{one.name}={url}" for one in peers for url in one.peer_urls if url not in listed)
        create_file(path, "\n".join([request, *added, ""]).encode(), 0o644)

    def statuses(self) -> list[PeerStatus]:
        """Return the statuses of the members with this token that respond, which may include this one."""
        known = [
            *listed_peer_urls(self.config),
            *self.records.peers()[0],
            map(str, self.config.advertise_peer_urls),
        ]
        return asyncio.run(self._statuses(set[str]().union(*known)))

    async def _statuses(self, urls: set[str]) -> list[PeerStatus]:
        found: dict[int, PeerStatus] = {}

        async def ask(url: str) -> None:
            with suppress(OSError, ValueError):
                response = await client.get(url, STATUS_PATH, timeout_seconds=_PEER_SECONDS)
                if response.status == 200 and (status := PeerStatus.decode(response.body)).run:
                    found[status.run] = status

        try:
            tls = Security(self.config, Logger(())).to_peers
        except SecurityError as error:
            raise CtlError(EXIT_ERROR, str(error)) from None
        with closing(HttpClient(tls=tls)) as client:
            await asyncio.gather(*map(ask, urls))
            listed = {url for one in found.values() for member in one.members for url in member.peer_urls}
            await asyncio.gather(*map(ask, listed - urls))  # the settings may lack members
        return [one for one in found.values() if one.token == fingerprint(self.config.initial_cluster_token)]
