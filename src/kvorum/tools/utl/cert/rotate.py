"""Replaces the CAs in three phases, between which the operator copies the files.

``ca-rotation`` holds the new keys, a mark for each finished phase, and the previous content of each changed
file. Other commands do not search so deep. A phase finds its remaining work in the files, so it can be
repeated after an interruption.
"""

import secrets
import shlex
import sys
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path
from typing import Final

from kvorum.base.presence import exists, is_file
from kvorum.net.tls.pem import blocks_of
from kvorum.net.tls.trust.chain_link import ChainLink
from kvorum.runtime.system.file_sync import make_folder, sync_path
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.utl.cert import files
from kvorum.tools.utl.cert.create import key_pem, pem
from kvorum.tools.utl.cert.hierarchy import Hierarchy
from kvorum.tools.utl.cert.hosts import check_hosts, check_revocation_lists, copy_loop, host_folders
from kvorum.tools.utl.cert.renew import revoked_keys
from kvorum.tools.utl.cert.signing import Authority, new_authority, new_key

_PHASES: Final = ("trust", "reissue", "finish")
_STATE: Final = "ca-rotation"


def rotate(directory: Path, phase: str, *, checks_hosts: bool) -> None:
    """Run one phase. Raises CtlError and OSError."""
    state, place = directory / _STATE, () if directory == Path() else ("--certs-dir", str(directory))
    commands = [shlex.join(("kvorumutl", "cert", "rotate-ca", one, *place)) for one in _PHASES]
    due = sum(exists(state / f"{one}.done") for one in _PHASES)
    if phase not in _PHASES:
        raise CtlError(EXIT_BAD_ARGUMENTS, f"give one of {', '.join(_PHASES)}; next is: {commands[due]}")
    if phase != _PHASES[due]:
        reached = f"the phase {_PHASES[due - 1]} is done" if due else "no rotation is in progress"
        raise CtlError(EXIT_ERROR, f"{reached} in {directory.absolute()}; next is: {commands[due]}")
    files.report_other_files([directory])
    found = files.certificates_in(directory)
    new, old = _authorities(directory, found)
    if checks_hosts and due:
        check_hosts(directory, new, needs_new_certificates=phase == "finish")
    # Until the second phase, the old key signs, because some hosts may not trust the new one.
    keys = {directory / f"{name}.key": key_pem(ca.key) for name, ca in new.items()}
    changes = {path: key for path, key in keys.items() if phase == "reissue" or not exists(path)}
    if phase == "reissue":
        changes |= _reissued(directory, found, old)
    else:
        # The CAs' own files come last, because they tell a repeated phase which CAs are old.
        for path in sorted(found, key=lambda path: path.with_suffix(".key") in keys):
            present = {one.key_info for one in found[path]}
            if successors := {old[key].certificate for key in present & old.keys()}:
                added = [ca for ca in successors if ca.key_info not in present]
                removed = {one.der: b"" for one in found[path] if phase == "finish" and one.key_info in old}
                changes[path] = _edited(path, removed) + pem(*added)
    _write(directory, changes, state / f"before-{phase}")
    if phase == "finish":
        kept = state.rename(f"{state}-{datetime.now(UTC):%Y%m%d-%H%M%S}-{secrets.token_hex(2)}")
        sync_path(directory)
        print(f"the old CAs and the previous files are kept in {kept}")
    else:
        files.create_file(state / f"{phase}.done", b"", 0o600)
    print(f"Next, copy the files to the hosts, which need no restart:\n  {copy_loop(directory)}")
    hosts, private = host_folders(directory), (*keys, directory / "peer-ca.crt")
    others = [p for p in changes if p not in private and (p.parent not in hosts or p.stem == "proxy")]
    print("Give each client and proxy its own files:", *sorted(others))
    print("That completes the rotation." if phase == "finish" else f"Then run:\n  {commands[due + 1]}")


def _authorities(
    directory: Path, found: dict[Path, list[ChainLink]]
) -> tuple[dict[str, Authority], dict[bytes, Authority]]:
    """Return the new CAs by their files' names, and by the public keys of the CAs that they replace."""
    chains = {name: found.get(directory / f"{name}.crt", []) for name in ("ca", "peer-ca")}
    for name, chain in chains.items():
        if not chain and (name == "ca" or any(path.name == f"{name}.crt" for path in found)):
            remedy = "run this in the directory with the CAs, or copy the file there from a host"
            raise CtlError(EXIT_ERROR, f"{directory.absolute() / name}.crt is missing; {remedy}")
    new: dict[str, Authority] = {}
    old: dict[bytes, Authority] = {}
    for name in filter(chains.get, chains):
        if not exists(path := directory / _STATE / "new" / f"{name}.pem"):
            # OpenSSL confuses two CAs with one name.
            made = new_authority(f"kvorum-{name}-{secrets.token_hex(4)}")
            _keep(path, pem(made.certificate) + key_pem(made.key))
        ca = Authority(files.read_chain(path)[0], next(files.read_keys(path)))
        # A CA in both files gets one successor, whose key is in both files, too.
        new[name] = ca = old.get(chains[name][0].key_info, ca)
        old |= {one.key_info: ca for one in chains[name] if one.key_info != ca.certificate.key_info}
    return new, old


def _reissued(
    directory: Path, found: dict[Path, list[ChainLink]], old: dict[bytes, Authority]
) -> dict[Path, bytes]:
    """Return the files with new keys, and then those with only new certificates."""
    check_revocation_lists(directory)
    known = Hierarchy(one for chain in found.values() for one in chain)
    revoked = revoked_keys([directory], found)
    paths = sorted({*files.find(directory, (".key", ".pem")), *found}, key=lambda path: (path in found, path))
    stored = {der: key.public_key() for path in paths for der, key in files.keys_in(path).items()}
    replacements: dict[bytes, bytes] = {}
    changes: dict[Path, bytes] = {}
    for path, leaf in ((path, one) for path, chain in found.items() for one in chain):
        ancestors = known.ancestors(leaf)
        ca = next((old[one.key_info] for one in ancestors if one.key_info in old), None)
        if ca is None or leaf.key_info in old or known.is_ca(leaf):
            continue
        if revoked.intersection(one.key_info for one in (leaf, *ancestors)):
            print(f"skipped {path}: it is revoked", file=sys.stderr)
            continue
        # A repeated phase must use the same key, which some of the files may have already.
        saved = directory / _STATE / "new" / f"{sha256(leaf.key_info).hexdigest()}.key"
        _keep(saved, key_pem(new_key(leaf)))
        key = next(files.read_keys(saved))
        replacements.setdefault(leaf.der, pem(ca.reissue(leaf, key)))
        held = {der: key_pem(key) for der, public in stored.items() if public in (leaf.key, key.public_key())}
        replacements |= held
        if not held:  # the key was handed out, or is encrypted
            changes[path.with_suffix(".key")] = key_pem(key)
    for path in paths:
        if any(block.der in replacements for block in blocks_of(path.read_bytes())):
            changes[path] = _edited(path, replacements)
    return changes


def _edited(path: Path, replacements: dict[bytes, bytes]) -> bytes:
    return b"".join(replacements.get(block.der, block.text) for block in blocks_of(path.read_bytes()))


def _keep(path: Path, data: bytes) -> None:
    if not exists(path):
        make_folder(path.parent)
        files.create_file(path, data, 0o600)


def _write(directory: Path, changes: dict[Path, bytes], copies: Path) -> None:
    for path in filter(is_file, changes):
        _keep(copies / path.relative_to(directory), path.read_bytes())
    for path, data in changes.items():
        if is_file(path):
            files.replace_file(path, data)
        else:
            files.create_file(path, data, 0o600)
