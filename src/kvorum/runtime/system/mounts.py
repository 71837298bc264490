"""Waits for the file systems of a member's files, under the systemd unit.

A member that starts before its disk is mounted sees an empty directory. It would found an empty cluster, or
with self-repair join again on the wrong disk. ``RequiresMountsFor=`` cannot prevent that for us, because it
needs the paths in the unit and does not follow symbolic links. So the member compares the mounts that the
host declares with those that it has. It touches no other mount point, because a share there may hang.
"""

import os
import re
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvorum.runtime.system.systemd import notify_status

_POLL_SECONDS: Final = 0.5
_UNIT_FOLDERS: Final = (
    "usr/lib/systemd/system", "usr/local/lib/systemd/system", "run/systemd/generator", "run/systemd/system",
    "etc/systemd/system", "run/systemd/transient",
)  # fmt: skip
"""A later folder overrides an earlier one (``systemd.unit(5)``)."""


def wait_for_mounts(paths: Sequence[Path], warn: Callable[[str], None]) -> None:
    """Return when the file system of each path is mounted. Raises OSError if the sandbox hides one."""
    reported = ""
    while reason := missing_mount(paths):
        if reason != reported:
            warn(reason)
            notify_status(reason)
            reported = reason
        time.sleep(_POLL_SECONDS)
    if reported:
        notify_status("")


def missing_mount(paths: Sequence[Path], root: Path = Path("/")) -> str:
    """Describe the first mount that one of the paths still needs, or return an empty text.

    ``root`` is the folder that has the host's ``etc``, ``run`` and ``proc``.
    """
    declared, mounted = _declared(root), _mounted_on_host(root)
    visible = _mounted(root / "proc/self/mountinfo")
    for path in paths:
        real = Path(os.path.realpath(path))
        point = next((each for each in (real, *real.parents) if each in declared or each in mounted), None)
        if point is None or point == point.parent:
            continue
        if point not in mounted:
            os.path.exists(f"{point}/.")  # triggers an automount
            return (
                f"waiting until {point} is mounted, because {path} is on it. If that file system is no"
                f" longer used, remove it from {declared[point]} and run systemctl daemon-reload"
            )
        if point in declared and not mounted[point] & visible.get(point, set()):
            raise OSError(f"{path} is on {point}, which is mounted, but not in the sandbox of this service")
    return ""


def _declared(root: Path) -> dict[Path, Path]:
    found: dict[Path, Path] = {}
    for folder in _UNIT_FOLDERS:
        with suppress(OSError):
            for unit in (root / folder).glob("*.mount"):
                name = b"/" + os.fsencode(unit.stem).strip(b"-").replace(b"-", b"/")
                point = _unescaped(name, rb"\\x([0-9a-f]{2})", 16)
                found[point] = _source_of(unit)
                if os.path.realpath(unit) == os.devnull:  # masked
                    del found[point]
    with suppress(OSError):  # systemd's units for these lines may be out of date
        for fields in map(bytes.split, (root / "etc/fstab").read_bytes().splitlines()):
            if len(fields) > 1 and not fields[0].startswith(b"#"):
                found[_unescaped(fields[1])] = root / "etc/fstab"
    return found


def _source_of(unit: Path) -> Path:
    """Return the file from which a unit was generated, or else the unit's folder."""
    with suppress(OSError):
        if source := re.search(rb"^SourcePath=(.+)", unit.read_bytes(), re.MULTILINE):
            return Path(os.fsdecode(source[1]))
    return unit.parent


def _mounted_on_host(root: Path) -> dict[Path, set[tuple[bytes, Path]]]:
    """Return the mounts outside the sandbox, in which every writable place looks like a mount point."""
    try:
        return _mounted(root / "proc/1/mountinfo")
    except OSError:  # with the option hidepid; leave out the folders that the sandbox has bound to themselves
        own = _mounted(root / "proc/self/mountinfo")
        return {point: mounts for point, mounts in own.items() if any(top != point for _, top in mounts)}


def _mounted(table: Path) -> dict[Path, set[tuple[bytes, Path]]]:
    """Return the device and the top folder of the mounts at each point (``proc_pid_mountinfo(5)``)."""
    found: dict[Path, set[tuple[bytes, Path]]] = {}
    for line in table.read_bytes().split(b"\n"):
        if line and b" - autofs " not in line:
            device, top, point = line.split(b" ")[2:5]
            found.setdefault(_unescaped(point), set()).add((device, _unescaped(top)))
    return found


def _unescaped(name: bytes, escape: bytes = rb"\\([0-3][0-7]{2})", base: int = 8) -> Path:
    return Path(os.fsdecode(re.sub(escape, lambda found: bytes([int(found[1], base)]), name)))
