"""Derives everything else from ``__version__`` in src/kvorum/__init__.py. It does not need Git.

check   fails if the chart has another version, or if the source of a released version has changed
record  copies the version into the chart and, for a release, records the digest of its source
debian  prints the version in Debian's notation
"""

import argparse
import hashlib
import math
import re
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
VERSION_FILE = "src/kvorum/__init__.py"
CHART = "deploy/helm/Chart.yaml"
DIGESTS = "tests/guards/released_digests.txt"
SOURCE = (
    "src/kvorum/**/*", "deploy/**/*", "LICENSE", "NOTICE", "Makefile", "pyproject.toml",
    "requirements/compile.lock", "requirements/run.lock", "requirements/server.lock", "requirements/conda-*",
    "requirements/wheels.lock", "scripts/package/**/*", "scripts/environment.sh",
    "scripts/pages/man_pages.py",
)  # fmt: skip
"""The files that decide what a user installs."""
NOT_SOURCE = re.compile(r"/__pycache__/|/\.|(~|\.orig|\.pyc|\.so|/commit\.txt)$")
"""What Python, editors and builds leave among them."""
RECORD = "run `python scripts/version.py record`"
WITHOUT_GIT = (
    ".\nGit cannot list the project's files here, so a file of your own below src or deploy also counts as"
    " a change. If that is the cause, move the file elsewhere instead."
)


def current_version() -> str:
    """Return the version of this source."""
    text = (ROOT / VERSION_FILE).read_text()
    if found := re.search(r'^__version__ = "(\d+\.\d+\.\d+(\.dev\d+)?)"$', text, re.MULTILINE):
        return found[1]
    sys.exit(f"{VERSION_FILE} needs a version such as 1.2.3 or 1.2.3.dev0")


def order_of(version: str) -> tuple[float, ...]:
    """Return a key by which a development version sorts before its release."""
    release, _, development = version.partition(".dev")
    return *map(int, release.split(".")), int(development) if development else math.inf


def source_names() -> list[str]:
    """Return the sorted paths of the source files, relative to the root."""
    paths = (path for pattern in SOURCE for path in ROOT.glob(pattern) if path.is_file())
    names = (path.relative_to(ROOT).as_posix() for path in paths)
    return sorted(name for name in names if not NOT_SOURCE.search(name))


def untracked_source() -> list[str] | None:
    """Return the source files that a commit would lack, such as a user's values for the chart.

    Returns None if Git cannot tell, as in a source archive or in the clone of another user.
    """
    if not ((ROOT / ".git").exists() and shutil.which("git")):
        return None
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, text=True, check=False)
    return None if listed.returncode else sorted({*source_names()} - {*listed.stdout.split("\0")})


def source_digest() -> str:
    """Return a hash of the names and contents of the source files, without the untracked ones."""
    digest = hashlib.sha256()
    for name in sorted({*source_names()} - {*(untracked_source() or ())}):
        digest.update(f"{name}\0".encode() + hashlib.sha256((ROOT / name).read_bytes()).digest())
    return digest.hexdigest()


def released_digests(version: str) -> dict[str, str]:
    """Return the digest of each release. Exits if one of them is later than ``version``."""
    digests = dict(line.split() for line in (ROOT / DIGESTS).read_text().splitlines() if line)
    if (latest := max([version, *digests], key=order_of)) != version:
        sys.exit(f"{version} sorts before the release {latest}: raise the version in {VERSION_FILE}")
    return digests


def chart_with(version: str) -> str:
    """Return the text of the chart for a version. Helm requires Semantic Versioning for the chart's own."""
    text = re.sub(r"(?m)^appVersion: .*", f"appVersion: {version}", (ROOT / CHART).read_text())
    return re.sub(r"(?m)^version: .*", f"version: {version.replace('.dev', '-dev.')}", text)


def check(version: str) -> None:
    """Exit with the remedy unless the version fits the source."""
    recorded = released_digests(version).get(version)
    if recorded and recorded != source_digest():
        sys.exit(
            f"The source has changed since the release {version}:"
            f" set the next version, with .dev0, in {VERSION_FILE}, and {RECORD}"
            + (WITHOUT_GIT if untracked_source() is None else "")
        )
    if not recorded and ".dev" not in version:
        sys.exit(f"The release {version} has no digest in {DIGESTS}: {RECORD}")
    if (ROOT / CHART).read_text() != chart_with(version):
        sys.exit(f"{CHART} does not have the version {version}: {RECORD}")


def record(version: str) -> None:
    """Update the chart, and add the digest of a release. An existing digest is never replaced."""
    if version not in (digests := released_digests(version)):
        (ROOT / CHART).write_text(chart_with(version))
        if ".dev" not in version:
            if untracked := untracked_source():
                sys.exit(
                    f"Git does not track {', '.join(untracked)}:"
                    " run `git add` for the files that belong to the release, and move the others elsewhere"
                )
            digests[version] = source_digest()
            (ROOT / DIGESTS).write_text("".join(f"{name} {digest}\n" for name, digest in digests.items()))
    check(version)


def debian(version: str) -> None:
    """Print the version for dpkg, which sorts a suffix before the release only if it begins with a tilde."""
    print(version.replace(".dev", "~dev"))


if __name__ == "__main__":
    commands = {"check": check, "record": record, "debian": debian}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("command", choices=commands)
    commands[parser.parse_args().command](current_version())
