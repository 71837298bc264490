"""The settings of this host's ``kvorum.service``, which tools use instead of repeated flags.

They come from systemd, and not from a fixed file, because drop-ins can add variables, files and flags.
"""

import os
import pwd
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import chdir, contextmanager
from dataclasses import replace
from pathlib import Path
from string import Template
from typing import Final, NamedTuple

from kvorum.base.presence import exists
from kvorum.config.env_file import read_variables
from kvorum.config.flags import FlagError
from kvorum.config.settings import Config, ConfigError
from kvorum.config.sources import load
from kvorum.runtime.system.default_route import default_host
from kvorum.telemetry.logging import Logger

_PROPERTIES: Final = "LoadState,ActiveState,User,WorkingDirectory,Environment,EnvironmentFiles,ExecStart"


class Service(NamedTuple):
    arguments: list[str]
    variables: dict[str, str]
    user: pwd.struct_passwd
    directory: str
    is_stopped: bool

    def config(self) -> Config:
        """Return the member's configuration, with absolute directories. Raises ConfigError."""
        with chdir(self.directory):
            try:
                found = load(self.arguments, self.variables, Logger(()), default_host=default_host)
            except (ConfigError, FlagError) as error:
                raise ConfigError(f"the settings of kvorum.service are invalid: {error}") from None
            wal_dir = found.wal_dir and os.path.abspath(found.wal_dir)
            return replace(found, data_dir=os.path.abspath(found.data_dir), wal_dir=wal_dir)

    def share_variables(self) -> None:
        """Give this process the variables for S3 and proxies, unless its own environment sets them."""
        for name, value in self.variables.items():
            if not name.startswith("ETCD_"):
                os.environ.setdefault(name, value)

    @contextmanager
    def as_user(self) -> Iterator[None]:
        """Let root access files with the permissions of the member, so that a check proves something."""
        if os.geteuid() or not self.user.pw_uid:
            yield
            return
        group, groups = os.getegid(), os.getgroups()
        os.initgroups(self.user.pw_name, self.user.pw_gid)
        os.setegid(self.user.pw_gid)
        os.seteuid(self.user.pw_uid)
        try:
            yield
        finally:
            os.seteuid(0)
            os.setegid(group)
            os.setgroups(groups)


def read_service(planned: Mapping[Path, Path] = frozendict()) -> Service | None:
    """Return the service, or None if this host has none. Raises ConfigError.

    ``planned`` has files of variables that are about to be replaced, each with its successor.
    """
    if not (systemctl := shutil.which("systemctl")):
        return None
    command = [systemctl, "show", "-p", _PROPERTIES, "kvorum"]
    shown = os.fsdecode(subprocess.run(command, capture_output=True, check=False).stdout)
    found = dict(re.findall(r"^(\w+)=(.*)$", shown, re.MULTILINE))
    if found.get("LoadState") != "loaded":
        return None
    variables = dict(word.partition("=")[::2] for word in shlex.split(found["Environment"]))
    files = [*map(Path, re.findall(r"^EnvironmentFiles=(.*) \(ignore_errors=", shown, re.MULTILINE))]
    if unused := planned.keys() - files:
        raise ConfigError(f"kvorum.service does not read {min(unused)}; see `systemctl cat kvorum`")
    try:
        for path in (planned.get(file, file) for file in files):
            variables |= read_variables(path) if path.is_symlink() or exists(path) else {}
        user = pwd.getpwuid(int(name)) if (name := found["User"] or "0").isdigit() else pwd.getpwnam(name)
    except (OSError, KeyError) as error:
        raise ConfigError(f"cannot read the settings of kvorum.service: {error}") from None
    line = found["ExecStart"].partition("argv[]=")[2].partition(" ; ")[0]
    program, *arguments = Template(line).safe_substitute(variables).split()
    if Path(program).name not in ("kvorum", "etcd"):
        raise ConfigError(f"kvorum.service runs {program}, so its settings are unknown; give them as flags")
    directory = found["WorkingDirectory"].lstrip("!").replace("~", user.pw_dir) or "/"
    return Service(arguments, variables, user, directory, found["ActiveState"] in ("inactive", "failed"))
