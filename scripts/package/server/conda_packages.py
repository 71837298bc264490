"""Pins and installs the packages of conda-forge from which a server is built: Python and a C compiler.

Usage: conda_packages.py lock
       conda_packages.py install DIRECTORY PREFIX [NAME...]

PREFIX is the path that is written into the installed files. Without names, all pinned packages are installed.
"""

import asyncio
import platform
import sys
from pathlib import Path

from rattler import (
    BuildString,
    Channel,
    GenericVirtualPackage,
    PackageName,
    PackageRecord,
    RepoDataRecord,
    Version,
    install,
    solve,
)

CHANNEL = Channel("conda-forge")
MACHINES = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}
GLIBC = "2.28"
PYTHON = Path(".python-version").read_text().strip()


def lock_file(machine: str) -> Path:
    """Return the file that has a line with the checksum and the path of each package, as sha256sum writes."""
    return Path(f"requirements/conda-{machine}.txt")


async def lock(machine: str, subdir: str) -> None:
    """Pin the newest packages for one kind of machine."""
    wanted = [
        f"python {PYTHON}.* *_cp{PYTHON.replace('.', '')}",  # and not the free-threaded build
        f"gcc_impl_{subdir}",
        f"sysroot_{subdir} {GLIBC}.*",
    ]
    system = [
        GenericVirtualPackage(PackageName(name), Version(version), BuildString("0"))
        for name, version in {"__glibc": GLIBC, "__linux": "4.18", "__unix": "0"}.items()
    ]
    records = await solve([CHANNEL], wanted, platforms=[subdir, "noarch"], virtual_packages=system)
    records.sort(key=lambda record: record.file_name)
    lines = (f"{record.sha256.hex()}  {record.subdir}/{record.file_name}\n" for record in records)
    lock_file(machine).write_text("".join(lines))


def pinned(line: str) -> RepoDataRecord:
    """Return the package that a line of a lock file names. The installer verifies its checksum."""
    checksum, path = line.split()
    subdir, file = path.split("/")
    name, version, build = file.removesuffix(".conda").removesuffix(".tar.bz2").rsplit("-", 2)
    package = PackageRecord(name, version, BuildString(build), 0, subdir, sha256=bytes.fromhex(checksum))
    return RepoDataRecord(package, file, CHANNEL.base_url + path, CHANNEL.base_url)


async def main(command: str, directory: str = "", prefix: str = "", *names: str) -> None:
    """Run a command."""
    if command == "lock":
        for machine, subdir in MACHINES.items():
            await lock(machine, subdir)
        return
    records = map(pinned, lock_file(platform.machine()).read_text().splitlines())
    packages = {record.name.normalized: record for record in records}
    chosen = [packages[name] for name in names or packages]
    await install(chosen, directory, alternative_target_prefix=prefix, show_progress=False)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
