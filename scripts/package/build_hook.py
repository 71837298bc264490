"""Adds to a package what the source tree lacks: its commit and, on request, the compiled modules."""

import os
from importlib.metadata import files
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from tempfile import TemporaryDirectory
from types import ModuleType
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

COMPILE_VARIABLES = ("HATCH_BUILD_HOOK_ENABLE_CUSTOM", "HATCH_BUILD_HOOKS_ENABLE")
"""Hatchling's variables for optional steps. The Makefile and cibuildwheel set the first one."""


class BuildHook(BuildHookInterface):  # type: ignore[type-arg]
    """Hatchling finds this class by its base, and allows only one of its kind."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Write the additional files before hatchling writes the package."""
        self._directory = TemporaryDirectory(prefix="kvorum-build-")
        if version == "editable":  # it runs the checkout, whose commit changes
            return
        self._add_commit(build_data)
        if self.target_name == "wheel" and any(
            os.getenv(name) in ("1", "true") for name in COMPILE_VARIABLES
        ):
            self._load("scripts/package/compile_modules.py").add_to_wheel(
                build_data, Path(self._directory.name)
            )
            self._add_license_of_mypyc(build_data)

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Remove the additional files."""
        self._directory.cleanup()

    def _add_commit(self, build_data: dict[str, Any]) -> None:
        """Record the commit, unless the source already has the record, as that of an sdist does."""
        build = self._load("src/kvorum/runtime/system/build.py")
        if build.COMMIT and not Path(self.root, "src/kvorum", build.COMMIT_FILE).exists():
            record = Path(self._directory.name, build.COMMIT_FILE)
            record.write_text(f"{build.COMMIT}\n")
            package = "kvorum" if self.target_name == "wheel" else "src/kvorum"
            build_data["force_include"][str(record)] = f"{package}/{record.name}"

    def _add_license_of_mypyc(self, build_data: dict[str, Any]) -> None:
        """Add the license of mypyc's runtime library, which the compiled modules contain."""
        (file,) = (file for file in files("mypy") or () if file.match("*.dist-info/licenses/LICENSE"))
        folder = f"kvorum-{self.metadata.version}.dist-info/licenses"
        build_data["force_include"][str(file.locate())] = f"{folder}/LICENSE.mypyc"

    def _load(self, path: str) -> ModuleType:
        spec = spec_from_file_location(Path(path).stem, Path(self.root, path))
        assert spec is not None
        assert spec.loader is not None
        module = module_from_spec(spec)
        spec.loader.exec_module(module)
        return module
