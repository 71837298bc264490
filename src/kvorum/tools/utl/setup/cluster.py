"""``cluster create`` and ``cluster add``: the folders of ``cert create``, each with its host's settings."""

import os
import secrets
import shlex
import socket
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import timedelta
from itertools import combinations
from pathlib import Path
from typing import Final

from kvorum.base.presence import is_dir, is_file
from kvorum.config.env_file import CLIENT_SETTINGS, lines_of, read_variables, with_variables
from kvorum.features.archive.stores import open_store
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.utl.cert.create import client_folder, member_folders, write_files
from kvorum.tools.utl.cert.files import find, replace_file

SETTINGS: Final = "kvorum.env"
ADMIN: Final = "admin"
_S3_PLACE: Final = (
    "AWS_REGION",
    "AWS_DEFAULT_REGION",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_S3",
    "AWS_CA_BUNDLE",
)
_S3_KEYS: Final = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_TEMPLATE: Final = """\
# The settings of kvorum.service. Each flag of `kvorum --help` has a variable: --data-dir is ETCD_DATA_DIR.
# A change takes effect with `systemctl restart kvorum`.

ETCD_NAME=
ETCD_LISTEN_CLIENT_URLS=https://0.0.0.0:2379
ETCD_ADVERTISE_CLIENT_URLS=
ETCD_LISTEN_PEER_URLS=https://0.0.0.0:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS=
ETCD_LISTEN_METRICS_URLS=http://0.0.0.0:2381

# Where a member without data finds its cluster. The list need not follow later changes of the members.
ETCD_INITIAL_CLUSTER=
ETCD_INITIAL_CLUSTER_TOKEN=
# Hosts that have lost their disks never found an empty cluster. `kvorumutl host install` allows that once.
ETCD_INITIAL_CLUSTER_STATE=existing

# Both ports require a certificate, each from its own CA, because the peer port gives access to all data.
ETCD_CERT_FILE=/etc/kvorum/tls/server.crt
ETCD_KEY_FILE=/etc/kvorum/tls/server.key
ETCD_TRUSTED_CA_FILE=/etc/kvorum/tls/ca.crt
ETCD_CLIENT_CERT_AUTH=true
ETCD_PEER_CERT_FILE=/etc/kvorum/tls/peer.crt
ETCD_PEER_KEY_FILE=/etc/kvorum/tls/peer.key
ETCD_PEER_TRUSTED_CA_FILE=/etc/kvorum/tls/peer-ca.crt
ETCD_PEER_CLIENT_CERT_AUTH=true
ETCD_ENABLE_V2=false

# A full quota stops all writes, so history is discarded after an hour, or earlier near the quota.
ETCD_AUTO_COMPACTION_RETENTION=1h
ETCD_AUTO_COMPACTION_NEAR_QUOTA=true
ETCD_AUTO_DEFRAG=true
# A member whose disk is lost or damaged gets the data from the others.
ETCD_AUTO_REPAIR=true

# Continuous backup, from which any point of the last seven days can be restored.
"""


def create_cluster(
    directory: Path, words: Sequence[str], lifetime: timedelta, archive_url: str, *, with_aws_keys: bool
) -> None:
    """Write the folders of the hosts and of the administrator, and the CAs unless they exist."""
    if found := host_settings(directory):
        remedy = "add a host with kvorumutl cluster add, or use another directory for another cluster"
        raise CtlError(EXIT_ERROR, f"{found[0]} belongs to a cluster that exists already; {remedy}")
    archive = _archive_settings(archive_url, with_aws_keys=with_aws_keys)
    names, files = _new_hosts(directory, words, lifetime)
    if (
        len(words) == 1
        and len({frozenset(found) for found in map(_addresses, words[0].split(",")) if found}) > 2
    ):
        raise CtlError(
            EXIT_BAD_ARGUMENTS, f"{words[0]} would be one host with several names; separate hosts by spaces"
        )
    shared = {
        "ETCD_INITIAL_CLUSTER": ",".join(f"{name}={_url(name, 2380)}" for name in names),
        "ETCD_INITIAL_CLUSTER_TOKEN": f"kvorum-{secrets.token_hex(8)}",
    }
    for name in names:
        text = with_variables(_TEMPLATE + lines_of(archive), shared | _own_settings(name))
        files[directory / name / SETTINGS] = os.fsencode(text)
    endpoints = {"ETCDCTL_ENDPOINTS": ",".join(_url(name, 2379) for name in names)}
    write_files(files | client_folder(directory, ADMIN, "root", lifetime, endpoints, planned=files))
    _print_installation(directory, names)
    print("Then enable authentication here:")
    print(f"  export ETCDCTL_CLIENT_DIR={shlex.quote(str((directory / ADMIN).absolute()))}")
    print("  kvorumctl auth enable --create-root")


def add_host(directory: Path, words: Sequence[str], lifetime: timedelta) -> None:
    """Write the folder of one more host, with the settings of an existing one, and so with their edits."""
    existing = host_settings(directory)
    if not existing:
        raise CtlError(
            EXIT_ERROR,
            f"no folder in {directory.absolute()} has a {SETTINGS}; run this where you ran kvorumutl cluster"
            f" create, or copy a member's /etc/kvorum/{SETTINGS} into the folder with its certificates",
        )
    names, files = _new_hosts(directory, words, lifetime)
    members = [f"{name}={_url(name, 2380)}" for name in names]
    for path in existing:
        found = read_variables(path)
        urls = filter(None, found.get("ETCD_INITIAL_ADVERTISE_PEER_URLS", "").split(","))
        members += (f"{found.get('ETCD_NAME', path.parent.name)}={url}" for url in urls)
    shared = {"ETCD_INITIAL_CLUSTER": ",".join(sorted(members)), "ETCD_INITIAL_CLUSTER_STATE": "existing"}
    for name in names:
        text = with_variables(existing[0].read_text(errors="surrogateescape"), shared | _own_settings(name))
        files[directory / name / SETTINGS] = os.fsencode(text)
    write_files(files)
    print(f"the other settings are those of {existing[0]}")
    if is_file(admin := directory / ADMIN / CLIENT_SETTINGS):
        endpoints = read_variables(admin).get("ETCDCTL_ENDPOINTS", "").split(",")
        endpoints = [*filter(None, dict.fromkeys([*endpoints, *(_url(name, 2379) for name in names)]))]
        text = admin.read_text(errors="surrogateescape")
        replace_file(admin, os.fsencode(with_variables(text, {"ETCDCTL_ENDPOINTS": ",".join(endpoints)})))
        print(f"added the endpoint to {admin}")
    _print_installation(directory, names)


def host_settings(directory: Path) -> list[Path]:
    found = find(directory) if is_dir(directory) else []
    return [path for path in found if path.name == SETTINGS and path.parent != directory]


def check_resolvable(hosts: Iterable[str]) -> None:
    for host in hosts:
        try:
            socket.getaddrinfo(host, None)
        except OSError as error:
            remedy = "correct the name, or add it to DNS or to /etc/hosts on every host"
            raise CtlError(EXIT_ERROR, f"{host} does not resolve ({error.strerror}); {remedy}") from None


def _new_hosts(
    directory: Path, words: Sequence[str], lifetime: timedelta
) -> tuple[list[str], dict[Path, bytes]]:
    """Return the names of the hosts, and their certificates. The URLs use only each host's first name."""
    names = [word.partition(",")[0] for word in words]
    if ADMIN in names:
        raise CtlError(
            EXIT_BAD_ARGUMENTS, f"{ADMIN} is the administrator's folder; give the host's full name"
        )
    files = member_folders(directory, words, lifetime)
    check_resolvable(names)
    for first, second in combinations(names, 2):
        if _addresses(first) & _addresses(second):
            raise CtlError(EXIT_BAD_ARGUMENTS, f"{first} and {second} are the same host")
    return names, files


def _addresses(host: str) -> set[object]:
    with suppress(OSError):
        return {address[0] for *_, address in socket.getaddrinfo(host, None)}
    return set()


def _archive_settings(url: str, *, with_aws_keys: bool) -> dict[str, str]:
    """Return the archive's variables. The shell's keys may be personal, so only a flag copies them."""
    if not url.startswith(("/", "file:", "s3:")):
        raise CtlError(EXIT_BAD_ARGUMENTS, "give --archive-url, as file:///PATH or s3://BUCKET/PREFIX")
    if with_aws_keys and (os.environ.get("AWS_SESSION_TOKEN") or not all(map(os.environ.get, _S3_KEYS))):
        problem = f"--with-aws-keys needs {' and '.join(_S3_KEYS)}, and no AWS_SESSION_TOKEN, which expires"
        raise CtlError(EXIT_BAD_ARGUMENTS, problem)
    copied = (*_S3_PLACE, *(_S3_KEYS if with_aws_keys else ())) if url.startswith("s3:") else ()
    variables = {name: os.environ[name] for name in copied if os.environ.get(name)}
    return {"ETCD_ARCHIVE_URL": open_store(url).url, **variables}


def _own_settings(name: str) -> dict[str, str]:
    return {
        "ETCD_NAME": name,
        "ETCD_ADVERTISE_CLIENT_URLS": _url(name, 2379),
        "ETCD_INITIAL_ADVERTISE_PEER_URLS": _url(name, 2380),
    }


def _url(host: str, port: int) -> str:
    return f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}"


def _print_installation(directory: Path, names: Sequence[str]) -> None:
    source = "$host" if directory == Path() else f"{shlex.quote(str(directory))}/$host"
    print("Next, copy each folder to its host, for example with:")
    print(f"  for host in {shlex.join(names)}; do scp -rp {source} $host:; done")
    print("Then run as root on each of these hosts:")
    print("\n".join(f"  kvorumutl host install ~/{name}" for name in names))
