"""What a rotation of the CAs needs to know about the hosts whose folders are in the directory."""

import shlex
import time
from contextlib import closing
from datetime import timedelta
from http.client import HTTPException, HTTPSConnection
from pathlib import Path

from cryptography import x509

from kvorum.base.presence import is_file
from kvorum.config.env_file import CLIENT_SETTINGS, read_variables
from kvorum.net.tls.contexts import client_context
from kvorum.net.tls.info import TlsInfo
from kvorum.net.tls.pem import as_file
from kvorum.runtime.system.changing_files import TLS_FILES_CHECK_SECONDS
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.utl.cert import files
from kvorum.tools.utl.cert.create import key_pem, pem
from kvorum.tools.utl.cert.signing import Authority
from kvorum.tools.utl.setup.cluster import SETTINGS, host_settings


def host_folders(directory: Path) -> list[Path]:
    found = (path.parent for path in files.find(directory) if path.name in ("server.crt", SETTINGS))
    return sorted(folder for folder in set(found) - {directory} if not is_file(folder / CLIENT_SETTINGS))


def copy_loop(directory: Path) -> str:
    """Return the command that updates the hosts. Writing over a file keeps its owner."""
    names, source = [folder.name for folder in host_folders(directory)], "$host/*.{crt,key}"
    if not names and is_file(shared := directory / "server.crt"):  # all hosts have the same files
        names = [name for name in files.read_chain(shared)[0].names_of(x509.DNSName) if name != "localhost"]
        source = "{*ca.crt,{server,peer}.{crt,key}}"
    source = source if directory == Path() else f"{shlex.quote(str(directory))}/{source}"
    return f"for host in {shlex.join(names or ['HOST'])}; do scp {source} $host:/etc/kvorum/tls/; done"


def check_revocation_lists(directory: Path) -> None:
    """Raise CtlError if a host has a list that is not here, because a new certificate would evade it."""
    here = {path.name for path in files.find(directory)}
    for path in host_settings(directory):
        for name, value in read_variables(path).items():
            if name.endswith("_CRL_FILE") and value and Path(value).name not in here:
                remedy = f"copy it to {path.parent}, so that no revoked certificate is reissued"
                raise CtlError(EXIT_ERROR, f"{path} names the revocation list {value}; {remedy}")


def check_hosts(directory: Path, new: dict[str, Authority], *, needs_new_certificates: bool) -> None:
    """Raise CtlError unless all ports accept the new CAs, and if needed, also show their certificates."""
    folders = host_folders(directory) or [directory / "HOST"]
    for wait in (0, 1.5 * TLS_FILES_CHECK_SECONDS):  # a member may not have noticed its new files yet
        time.sleep(wait)
        if not (behind := [line for one in folders for line in _problems(one, new, needs_new_certificates)]):
            return
    remedy = (
        f"Copy the files of the previous phase, or go on with --skip-host-check:\n  {copy_loop(directory)}"
    )
    raise CtlError(EXIT_ERROR, "\n  ".join(["these hosts may not be ready:", *behind]) + f"\n{remedy}")


def _problems(folder: Path, new: dict[str, Authority], only_new: bool) -> list[str]:
    settings = read_variables(folder / SETTINGS) if is_file(folder / SETTINGS) else {}
    problems = []
    for name, variable in (
        ("ca", "ETCD_ADVERTISE_CLIENT_URLS"),
        ("peer-ca", "ETCD_INITIAL_ADVERTISE_PEER_URLS"),
    ):
        if not settings.get(variable):
            return [f"{folder.name}: found no {variable}; copy the host's settings to {folder / SETTINGS}"]
        user = settings.get("ETCD_PEER_CERT_ALLOWED_CN", "").split(",")[0] if name == "peer-ca" else ""
        name = name if name in new else "ca"
        certificate, key = new[name].issue(user or "rotate-ca", [], timedelta(days=1), names_user=bool(user))
        trusted = [new[name].certificate] if only_new else files.read_chain(folder.parent / f"{name}.crt")
        with as_file(pem(certificate) + key_pem(key)) as pair, as_file(pem(*trusted)) as authorities:
            context = client_context(TlsInfo(pair, pair, trusted_ca_file=authorities))
        for url in (url for url in map(str.strip, settings[variable].split(",")) if url.startswith("https:")):
            try:
                with closing(HTTPSConnection(url.split("/")[2], timeout=10, context=context)) as connection:
                    connection.request("GET", "/version")
                    connection.getresponse()  # in TLS 1.3, a refusal comes after the handshake
            except (OSError, HTTPException) as error:
                problems.append(f"{folder.name}: {url}: {error}")
    return problems
