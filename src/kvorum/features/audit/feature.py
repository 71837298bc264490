"""The entry point of the audit log, from the flags ``--audit-log*``."""

import asyncio
import os
from typing import Final, final

from kvorum.config.flags import FlagError
from kvorum.config.settings import Config
from kvorum.features.audit.calls import AuditLog
from kvorum.features.audit.file import AuditFile
from kvorum.features.audit.limits import AUDIT_WAIT_SECONDS
from kvorum.features.audit.search import AuditService
from kvorum.features.host import Host
from kvorum.features.off import LOST_AUDIT_LINES
from kvorum.proto.checkup_pb2 import VitalsResponse
from kvorum.runtime.services import Services
from kvorum.telemetry.log_outputs import STREAMS, RotatingFileOutput, RotationConfig
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problem_kinds import urgent

KINDS: Final = {
    "audit-log": urgent(
        "The audit log loses lines",
        "Free or repair the disk of --audit-log. Writing resumes with the next line.",
    ),
}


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


@final
class Audit:
    """Opens the file. Create it before the ports, so that it closes after the last call. Raises FlagError."""

    def __init__(self, config: Config, log: Logger, services: Services) -> None:
        path, rotation = config.audit_log, check_audit_flags(config)
        try:
            output = RotatingFileOutput(os.path.realpath(path), rotation)
        except OSError as error:
            raise FlagError(f"--audit-log: cannot open {path}: {error.strerror}") from None
        self._file: Final = AuditFile(output, asyncio.get_running_loop(), log)
        services.add("audit log", stop=self._stop)

    def install(self, host: Host) -> AuditLog:
        file, node = self._file, host.node
        interceptor = AuditLog(file, host.calls.callers, host.calls.requests, node.lessor)
        node.leases.observe_expiry = interceptor.expiry
        AuditService(file, host.only_v2_has_users).install(host.ports.grpc)
        host.metrics.bind(LOST_AUDIT_LINES, lambda: file.lost_total)
        node.problems.add_kinds(KINDS)
        node.problems.poll("audit-log", lambda: file.failure)
        node.problems.poll("log-rotation", lambda: file.output.cleanup_failure)
        return interceptor

    def add_facts(self, checkup: VitalsResponse) -> None:
        if self._file.lost_total:
            checkup.lost_audit_lines = self._file.lost_total
            checkup.audit_loss_age_seconds = self._file.seconds_since_loss

    async def _stop(self) -> None:
        """Write the last lines, and wait until the disk has them."""
        self._file.close()
        await asyncio.to_thread(self._file.wait_closed, AUDIT_WAIT_SECONDS)
