"""``host install``: checks a folder of ``cluster create`` against this host, installs it and starts it."""

import os
import shlex
import socket
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvorum.base.presence import exists, is_file
from kvorum.base.urls import Url
from kvorum.config.env_file import read_variables
from kvorum.features.archive.errors import ArchiveError
from kvorum.features.archive.precautions import timelines_in
from kvorum.features.archive.stores import FolderStore, open_store
from kvorum.member.integrity.records import NextStart
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.utl.cert.files import create_file, replace_file
from kvorum.tools.utl.setup.cluster import SETTINGS, check_resolvable
from kvorum.tools.utl.setup.host import LocalHost, required_service, systemctl

_SETTINGS: Final = Path("/etc/kvorum", SETTINGS)
_TLS: Final = Path("/etc/kvorum/tls")
_HIDDEN: Final = ("/tmp", "/var/tmp", "/home", "/root")  # noqa: S108 - PrivateTmp= and ProtectHome=
_EARLIER_CLUSTER: Final = """\
The member has not been started, because no other member serves, and the archive has the data of a cluster.
To restore that data, run on each host:
  kvorumutl host restore && systemctl start --no-block kvorum
If the other members are only down, or after you have chosen another ETCD_ARCHIVE_URL on each host, run:
  systemctl start --no-block kvorum"""


def install(folder: Path) -> None:
    """Until the member has data, this can be repeated. Raises CtlError, ArchiveError and OSError."""
    if os.geteuid():
        raise CtlError(EXIT_ERROR, "only root can install a service's settings; use sudo")
    if not is_file(folder / SETTINGS):
        raise CtlError(EXIT_ERROR, f"{folder} has no {SETTINGS}; give the folder of this host")
    service, variables = required_service({_SETTINGS: folder / SETTINGS}), read_variables(folder / SETTINGS)
    host = LocalHost(service, config := service.config())
    config.validate()
    config.verify_join_existing()
    _check_own(folder, config.advertise_peer_urls)
    if host.records.has_data:
        raise CtlError(
            EXIT_ERROR,
            f"this host has a member already, with its data in {host.root}. Edit {_SETTINGS} to change its"
            " settings, or stop it and move both away to install another",
        )
    files = _files_to_install(folder, variables.values())
    if service.is_stopped:
        _check_free((*config.client_ports, *config.listen_peer_urls, *config.listen_metrics_urls))
    has_existed = bool(config.archive_url) and _check_archive(host)
    if not has_existed:  # a cluster that exists needs only some of the hosts that it has ever had
        check_resolvable(url.host for urls in config.initial_members().values() for url in urls)
    _write(host, files)
    host.ask_next_start(NextStart.FOUND_OR_JOIN)
    print(f"installed {folder} for the member {config.name}")
    systemctl("enable", "--quiet")
    if any(status.is_current for status in host.statuses()):
        print("The member joins the running cluster; journalctl -u kvorum shows its progress.")
        systemctl("restart")
        print("Next, where the administrator's folder is:\n  kvorumctl doctor")
    elif has_existed:
        print(_EARLIER_CLUSTER)
    else:
        systemctl("restart", "--no-block")
        print(f"The cluster begins once all of these run: {', '.join(config.initial_members())}.")
        print("Then, where the administrator's folder is:\n  kvorumctl auth enable --create-root")


def _check_own(folder: Path, urls: Iterable[Url]) -> None:
    """Refuse another host's folder. Behind NAT, only the name shows that an address is this host's."""
    names = [url.host for url in urls]
    check_resolvable(names)
    own = socket.gethostname()
    if own.lower().partition(".")[0] in (name.lower().partition(".")[0] for name in names):
        return
    for family, *_, address in (one for name in names for one in socket.getaddrinfo(name, 0)):
        with suppress(OSError), socket.socket(family) as probe:
            probe.bind(address)
            return
    raise CtlError(
        EXIT_ERROR,
        f"{folder} is the folder of {names[0]}, which is neither the name nor an address of this host, {own}."
        " Give this host's folder. Behind NAT, add that name to /etc/hosts here, with a local address",
    )


def _check_free(urls: Iterable[Url]) -> None:
    for url in (url for url in urls if not url.is_unix):
        try:
            family = socket.AF_INET6 if ":" in url.host else socket.AF_INET
            socket.create_server((url.host, int(url.port)), family=family).close()
        except OSError as error:
            problem = f"cannot listen on {url}: {os.strerror(error.errno or 0).lower()}"
            raise CtlError(EXIT_ERROR, f"{problem}; stop etcd if it runs here, or change the port") from None


def _files_to_install(folder: Path, values: Iterable[str]) -> dict[Path, bytes]:
    """Return the files that the settings name, and then the settings, unless the host has them already."""
    files = {}
    for target in (*(Path(value) for value in values if Path(value).parent == _TLS), _SETTINGS):
        data = (folder / target.name).read_bytes()
        is_free = not exists(target) or (target == _SETTINGS and not read_variables(target))
        if not is_free and target.read_bytes() != data:
            problem = f"{target} differs from {folder / target.name}, and is never replaced"
            raise CtlError(EXIT_ERROR, f"{problem}; move it away, or copy it into the folder to keep it")
        files[target] = data
    return files


def _check_archive(host: LocalHost) -> bool:
    """Write to the archive as the member will. Returns whether it has a timeline."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        del os.environ[name]  # the member will not have this shell's keys
    host.service.share_variables()
    store, probe = open_store(host.config.archive_url), f"write-test-{os.urandom(4).hex()}"
    try:
        if isinstance(store, FolderStore):
            _prepare_folder(host, store.root)
        with host.service.as_user():
            store.create()
            store.put(probe, b"")
            with suppress(ArchiveError):  # some buckets keep every file on purpose
                store.delete([probe])
            return bool(timelines_in(store))
    except ArchiveError as error:
        raise CtlError(EXIT_ERROR, f"the member could not write its backups: {error}") from None


def _prepare_folder(host: LocalHost, folder: Path) -> None:
    """Give the archive's folder to the member. Other hosts may be doing the same."""
    if any(map(folder.resolve().is_relative_to, _HIDDEN)):
        raise ArchiveError(f"{folder} is hidden by the service's sandbox; mount the share below /mnt")
    if exists(folder) and (folder.stat().st_uid or any(folder.iterdir())):
        return
    if _device(folder) in (_device(Path("/")), _device(host.root)):
        command = shlex.join(["install", "-d", "-m700", "-o", host.service.user.pw_name, str(folder)])
        if not (exists(folder) and host.service.user.pw_uid == 0):
            raise ArchiveError(
                f"{folder} is on this host's own disk. Mount the share, or else run: {command}"
            )
    with suppress(PermissionError):  # NFS may restrict root, and allow the member's user
        folder.mkdir(0o700, exist_ok=True)
        host.give(folder)


def _device(path: Path) -> int:
    return next(each for each in (path, *path.parents) if exists(each)).stat().st_dev


def _write(host: LocalHost, files: dict[Path, bytes]) -> None:
    """Write the files. Root keeps the settings, which may have keys for S3, and the member may read them."""
    host.make_folder(_TLS)
    for path, data in files.items():
        if exists(path):
            replace_file(path, data)
        else:
            create_file(path, data, 0o644 if path.suffix == ".crt" else 0o600)
        if path != _SETTINGS:
            host.give(path)
    os.chown(_SETTINGS, 0, host.service.user.pw_gid)
    _SETTINGS.chmod(0o640)
