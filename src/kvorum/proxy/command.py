"""The commands ``kvorum gateway start`` and ``kvorum grpc-proxy start``, and their flags.

Exit codes are those of etcd's commands: 0 for help, 1 for any error. Source of behaviour: etcd
``server/etcdmain/gateway.go``, ``grpc_proxy.go``.
"""

import sys
from collections.abc import Mapping, Sequence
from itertools import takewhile
from typing import Final

from kvorum import __version__
from kvorum.config.flags import Flag, FlagError, parse_command_line
from kvorum.config.stray_text import stray_text_warnings
from kvorum.proxy.process import serve
from kvorum.runtime.system.build import COMMIT, build_kind
from kvorum.telemetry.log_outputs import FdOutput
from kvorum.telemetry.logging import Logger, capture_standard_logging, parse_level
from kvorum.telemetry.redaction import without_credentials, without_secrets
lazy from kvorum.proxy import gateway
lazy from kvorum.proxy.grpc import proxy

NAMES: Final = ("gateway", "grpc-proxy")


def run(arguments: Sequence[str]) -> int:
    """Run ``gateway`` or ``grpc-proxy`` (the first argument). Returns the process's exit code."""
    name, rest = arguments[0], list(arguments[1:])
    table, start = (gateway.FLAGS, gateway.start) if name == "gateway" else (proxy.FLAGS, proxy.start)
    flags_before = list(takewhile(lambda word: word.startswith("--") and "=" in word, rest))
    rest = rest[len(flags_before) :]
    if not rest or rest[0] != "start":
        known = not rest or rest[0] in ("help", "-h", "--help")
        sys.stderr.write("" if known else f'Error: unknown command "{rest[0]}" for "kvorum {name}"\n')
        sys.stdout.write(_usage(name, {}))
        return 0 if known else 1
    try:
        line = parse_command_line(flags_before + rest[1:], table)
    except FlagError as error:
        sys.stderr.write(f"Error: {without_credentials(str(error))}\n{_usage(name, table)}\n")
        return 1
    if line.help:
        sys.stdout.write(_usage(name, table))
        return 0
    values = {flag.name: flag.default_value for flag in table.values()} | dict(line.values)
    level = parse_level("debug") if values.get("debug") else parse_level("info")
    log = Logger([FdOutput(2)], level=level)
    release = {"kvorum-version": __version__, "git-sha": COMMIT}
    log.info("Running: ", release, args=["kvorum", *without_secrets(arguments)], build=build_kind())
    for warning in stray_text_warnings(line.values, "flag --"):
        log.warn(warning)
    restore = capture_standard_logging(log)
    try:
        return serve(lambda: start(values, log), log)
    finally:
        restore()


def _usage(name: str, table: Mapping[str, Flag]) -> str:
    lines = [f"Usage:\n  kvorum {name} start [flags]\n"]
    if table:
        lines.append("Flags:")
        lines += [f"  --{flag.name} '{flag.default}'\n    {flag.help}" for flag in table.values()]
    return "\n".join(lines) + "\n"
