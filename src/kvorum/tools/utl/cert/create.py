"""Creates the CAs and the certificates of members, proxies and clients. It never overwrites a file."""

import os
import re
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from datetime import timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from kvorum.base.presence import exists, is_dir, is_file
from kvorum.config.env_file import CLIENT_SETTINGS, lines_of
from kvorum.net.tls.pem import Block, blocks_of
from kvorum.net.tls.trust.chain_link import ChainLink
from kvorum.runtime.system.file_sync import make_folder
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.utl.cert.files import create_file, find, is_pipe, read_certificates, read_chain, read_keys
from kvorum.tools.utl.cert.listing import check_ca_expiry
from kvorum.tools.utl.cert.signing import Authority, PrivateKey, new_authority

_CA_OF: Final = {"server": "ca", "peer": "peer-ca"}
_HOST_NAME: Final = re.compile(r"(?![\d.]+$)(\*\.)?[\w-]{1,63}(\.[\w-]{1,63})*", re.ASCII)
_COMMON_NAME_BYTES: Final = 64  # RFC 5280, ub-common-name


def create_members(directory: Path, members: Sequence[str], lifetime: timedelta) -> None:
    """Create a folder for each member, which is given as its names and addresses with commas between them."""
    write_files(member_folders(directory, members, lifetime))


def member_folders(directory: Path, members: Sequence[str], lifetime: timedelta) -> dict[Path, bytes]:
    """Return the files of ``create_members``, with both CAs unless the directory has them."""
    hosts = _hosts_by_folder(members, "member")
    _check_absent([directory / name for name in hosts])
    files: dict[Path, bytes] = {}
    # A copy in a member's folder also counts, because the existing members would not trust a new CA.
    found = find(directory, (".crt", ".key")) if is_dir(directory) else []
    has_cas = any(path.stem in _CA_OF.values() for path in found)
    for port, ca_name in _CA_OF.items():
        if has_cas:
            authority = _read_authority(directory, ca_name)
            trusted = read_chain(directory / f"{ca_name}.crt")
        else:
            authority = new_authority(f"kvorum-{ca_name}")
            trusted = [authority.certificate]
            files |= _pair(directory / ca_name, authority.certificate, authority.key)
        for name, addresses in hosts.items():
            certificate, key = authority.issue(name, addresses, lifetime)
            check_ca_expiry(authority.certificate, certificate)
            files |= _pair(directory / name / port, certificate, key)
            files[directory / name / f"{ca_name}.crt"] = pem(*trusted)
    return files


def create_proxies(directory: Path, proxies: Sequence[str], lifetime: timedelta) -> None:
    """Give each proxy one certificate, for its clients and for its connections to members.

    It has no common name, because all of the proxy's clients would act as that user. A proxy gets no
    certificate for the peer port, which gives access to all data.
    """
    hosts = _hosts_by_folder(proxies, "proxy")
    authority = _read_authority(directory, "ca")
    files: dict[Path, bytes] = {}
    for name, addresses in hosts.items():
        certificate, key = authority.issue(name, addresses, lifetime, names_user=False)
        check_ca_expiry(authority.certificate, certificate)
        files |= _pair(directory / name / "proxy", certificate, key)
        if not exists(directory / name / "ca.crt"):  # a proxy may share the host of a member
            files[directory / name / "ca.crt"] = pem(*read_chain(directory / "ca.crt"))
    write_files(files)


def create_clients(directory: Path, users: Sequence[str], lifetime: timedelta, *, names_users: bool) -> None:
    """Create ``USER.crt`` and ``USER.key`` for each user, signed by the CA for clients."""
    _check_names(users, "give the name of a user, such as root")
    authority = _read_authority(directory, "ca")
    files: dict[Path, bytes] = {}
    for user in users:
        certificate, key = authority.issue(user, [], lifetime, names_user=names_users)
        check_ca_expiry(authority.certificate, certificate)
        files |= _pair(directory / user, certificate, key)
    write_files(files)


def client_folder(
    directory: Path,
    folder: str,
    user: str,
    lifetime: timedelta,
    variables: Mapping[str, str],
    *,
    planned: Mapping[Path, bytes] = frozendict(),
) -> dict[Path, bytes]:
    """Return the files of a folder for ``kvorumctl --client-dir``. ``planned`` may have a new CA.

    A client with a password gets no common name, because the JSON gateway would refuse its certificate.
    """
    _check_names([user], "give the name of a user, such as app")
    if trusted := planned.get(directory / "ca.crt"):
        signer = load_pem_private_key(planned[directory / "ca.key"], None)
        assert isinstance(signer, PrivateKey)
        authority = Authority(ChainLink(blocks_of(trusted)[0].der), signer)
    else:
        authority, trusted = _read_authority(directory, "ca"), pem(*read_chain(directory / "ca.crt"))
    certificate, key = authority.issue(user, [], lifetime, names_user="ETCDCTL_PASSWORD" not in variables)
    check_ca_expiry(authority.certificate, certificate)
    paths = {"ETCDCTL_CACERT": "ca.crt", "ETCDCTL_CERT": f"{user}.crt", "ETCDCTL_KEY": f"{user}.key"}
    text = "# For kvorumctl --client-dir. Paths are relative to this folder.\n" + lines_of(
        {**variables, **paths}
    )
    files = {directory / folder / "ca.crt": trusted, directory / folder / CLIENT_SETTINGS: os.fsencode(text)}
    return _pair(directory / folder / user, certificate, key) | files


def _hosts_by_folder(words: Sequence[str], kind: str) -> dict[str, list[x509.GeneralName]]:
    """Parse words such as ``host1,10.0.0.1``, whose first name is that of the folder."""
    names = [word.partition(",")[0] for word in words]
    _check_names(names, f"give each {kind}'s names and addresses, such as host1,10.0.0.1")
    return {name: [*map(_host, word.split(","))] for name, word in zip(names, words, strict=True)}


def _check_names(names: Sequence[str], usage: str) -> None:
    if not names:
        raise CtlError(EXIT_BAD_ARGUMENTS, usage)
    for name in names:
        if names.count(name) > 1:
            raise CtlError(EXIT_BAD_ARGUMENTS, f"{name} is given twice")
        if not re.fullmatch(r"[^./][^/]*", name) or not name.isprintable() or name in _CA_OF.values():
            raise CtlError(EXIT_BAD_ARGUMENTS, f"{name!r} cannot be used as a file name; {usage}")
        if len(name.encode()) > _COMMON_NAME_BYTES:
            raise CtlError(EXIT_BAD_ARGUMENTS, f"the common name {name} exceeds {_COMMON_NAME_BYTES} bytes")


def _host(host: str) -> x509.GeneralName:
    with suppress(ValueError):
        return x509.IPAddress(ip_address(host))
    if not _HOST_NAME.fullmatch(host):
        problem = f"{host!r} is not a host name or an IP address; write a member as host1,10.0.0.1"
        raise CtlError(EXIT_BAD_ARGUMENTS, problem)
    return x509.DNSName(host)


def _check_absent(paths: Sequence[Path]) -> None:
    for path in paths:
        if os.path.lexists(path):
            remedy = "use kvorumutl cert renew, or move it elsewhere to get a new key or other names"
            raise CtlError(EXIT_ERROR, f"{path} already exists; {remedy}")


def _read_authority(directory: Path, name: str) -> Authority:
    path, key_path = directory / f"{name}.crt", directory / f"{name}.key"
    for needed in (path, key_path):
        if not is_file(needed) and not is_pipe(needed):
            problem = f"{needed} is missing; --certs-dir must contain the certificate and the key of the CA"
            raise CtlError(EXIT_ERROR, problem)
    for key in read_keys(key_path):
        for certificate in read_certificates([path])[path]:
            if certificate.key == key.public_key() and not certificate.signer_refusal(0, is_trusted=True):
                return Authority(certificate, key)
    raise CtlError(EXIT_ERROR, f"{key_path} is encrypted, or is not the key of a CA in {path}")


def pem(*certificates: ChainLink) -> bytes:
    return b"".join(Block("CERTIFICATE", certificate.der).text for certificate in certificates)


def key_pem(key: PrivateKey) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def _pair(stem: Path, certificate: ChainLink, key: PrivateKey) -> dict[Path, bytes]:
    return {Path(f"{stem}.crt"): pem(certificate), Path(f"{stem}.key"): key_pem(key)}


def write_files(files: dict[Path, bytes]) -> None:
    """Write the files by folder. The CAs come first, so that no certificate exists without its CA."""
    _check_absent(list(files))
    folders = dict.fromkeys(path.parent for path in files)
    with ExitStack() as undo:  # so that the command can be repeated after a failure
        for folder in folders:
            if not is_dir(folder):
                make_folder(folder)
                undo.callback(folder.rmdir)
            for path in (path for path in files if path.parent == folder):
                create_file(path, files[path], 0o600 if path.suffix in (".key", ".env") else 0o644)
                undo.callback(path.unlink)
        undo.pop_all()
    for folder in folders:
        print("created", *(path for path in files if path.parent == folder))
