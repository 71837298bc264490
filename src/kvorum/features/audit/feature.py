"""Opens a member's audit log from the flags ``--audit-log*``."""

import asyncio
import os

from kvorum.features.audit.file import AuditFile
from kvorum.base.limits import AUDIT_WAIT_SECONDS
from kvorum.config.flags import FlagError
from kvorum.config.settings import Config
from kvorum.telemetry.log_outputs import STREAMS, RotatingFileOutput, RotationConfig
from kvorum.telemetry.logging import Logger


def check_audit_flags(config: Config) -> RotationConfig:
    """Check the flags without a change to any file, and return the rotation. Raises FlagError."""
    path = config.audit_log
    try:
        rotation = RotationConfig.parse(config.audit_log_rotation_config_json)
    except ValueError as error:
        raise FlagError(f"--audit-log-rotation-config-json: {error}") from None
    if min(rotation.maxsize, rotation.maxage, rotation.maxbackups) < 0:
        raise FlagError("--audit-log-rotation-config-json: the numbers must not be negative")
    if path in STREAMS or path.endswith("/") or (os.path.exists(path) and not os.path.isfile(path)):
        raise FlagError(f"--audit-log must name a regular file, and {path} is none")
    return rotation


def open_audit_log(config: Config, log: Logger) -> AuditFile | None:
    """Return the audit log, or None without the flag. Raises FlagError."""
    path = config.audit_log
    if not path:
        return None
    rotation = check_audit_flags(config)
    try:
        output = RotatingFileOutput(os.path.realpath(path), rotation)
    except OSError as error:
        raise FlagError(f"--audit-log: cannot open {path}: {error.strerror}") from None
    return AuditFile(output, asyncio.get_running_loop(), log)


async def close_audit_log(audit: AuditFile) -> None:
    """Write the last lines, and wait until the disk has them."""
    audit.close()
    await asyncio.to_thread(audit.wait_closed, AUDIT_WAIT_SECONDS)
