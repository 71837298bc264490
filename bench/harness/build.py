"""Compile the server that the benchmarks measure: ``make dist/bench/package``.

It has an environment of its own, because its Python may differ from the project's. The package appears
last, so a build that fails leaves none, and no earlier source is measured by mistake.
"""

import os
import shutil
import subprocess
import time
import zipfile

from bench.harness import pythons
from bench.harness.servers import COMPILED, COMPILED_PYTHON, FOLDERS, ROOT


def main() -> None:
    """Create the environment, compile the package with its Python, and unpack it."""
    began, python, package = time.monotonic(), pythons.for_compiled_server(), FOLDERS[COMPILED]
    environment = package.parent
    print(f"bench: compiling for {python} ({pythons.inspected(python)}) takes several minutes", flush=True)
    shutil.rmtree(environment, ignore_errors=True)
    locks = "--require-hashes", "-r", "requirements/run.lock", "-r", "requirements/compile.lock"
    subprocess.run([ROOT / "scripts/environment.sh", python, environment, *locks], cwd=ROOT, check=True)
    pip = COMPILED_PYTHON, "-m", "pip", "-q", "--disable-pip-version-check"
    subprocess.run(
        [*pip, "wheel", "--no-deps", "--no-build-isolation", "-w", environment, ROOT],
        env=os.environ | {"HATCH_BUILD_HOOK_ENABLE_CUSTOM": "1"},
        check=True,
    )
    (wheel,) = environment.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(environment / "unpacking")
    (environment / "unpacking").rename(package)
    print(f"bench: the build took {(time.monotonic() - began) / 60:.1f} minutes")


if __name__ == "__main__":
    main()
