"""The ``kvorum`` command: parse the flags, set up the log, run the member.

Exit codes are etcd's: 0 after a clean stop, 2 for an invalid command line (one line on stderr), 1 for all
other errors (logged). Source of behaviour: etcd ``server/etcdmain/etcd.go``.
"""

import os
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from importlib import import_module
from itertools import takewhile
from pathlib import Path
from typing import Final
lazy import platform
lazy import ssl

from kvorum import ETCD_VERSION, __version__
from kvorum.base.golang import quote
from kvorum.base.presence import is_dir
from kvorum.cluster.discovery.errors import FullClusterError
from kvorum.config.flag_table import DOCUMENTED, FLAGS
from kvorum.config.flags import Flag, FlagError, parse_command_line
from kvorum.config.settings import UNSET_ADVERTISE_CLIENT_URLS, Config, ConfigError, ShadowedVariableError
from kvorum.config.sources import load
from kvorum.runtime import garbage
from kvorum.runtime.system import kept_files
from kvorum.runtime.system.build import COMMIT, build_kind
from kvorum.runtime.system.default_route import default_host
from kvorum.runtime.system.mounts import wait_for_mounts
from kvorum.runtime.system.platforms import NOT_ON_WINDOWS, AddressSpaceError, require_64_bits
from kvorum.runtime.system.process_name import show_command_line
from kvorum.runtime.system.signals import handle_signals_like_go
from kvorum.runtime.system.standard_streams import open_standard_streams
from kvorum.telemetry.log_outputs import FdOutput
from kvorum.telemetry.logging import WARN, Logger, capture_standard_logging
from kvorum.telemetry.redaction import without_credentials, without_secrets
lazy from kvorum.console import command as console_command
lazy from kvorum.demo import command as demo_command
lazy from kvorum.member import check_config
lazy from kvorum.member.process import ephemeral
lazy from kvorum.member.process.fork_client import FOLLOWS_PEERS
lazy from kvorum.member.process.lifecycle import run
lazy from kvorum.member.start.leftovers import LeftoverError, check_leftovers
lazy from kvorum.net.connection_limit import raise_descriptor_limit
lazy from kvorum.proxy import command as proxy_command
lazy from kvorum.proxy.http import run as run_proxy

USAGE: Final = """Usage:

  kvorum [flags]
    Start a member.

  kvorum --config-file FILE
    Start a member that reads its whole configuration from a YAML file.

  kvorum --check-config [flags]
    Print each setting with its source, check the settings and certificates, and start nothing.
    Without any settings, check those of kvorum.service.

  kvorum --ephemeral [flags]
    Start a member for a test, with temporary data on free ports. Print its address as JSON.
    It ends with the process that started it.

  kvorum demo [flags]
    Start a temporary cluster, in which you can kill the leader and watch the election.
    Example: kvorum demo --members 5

  kvorum console [flags]
    Show the keys and members of a cluster in a browser.

  kvorum gateway start [flags]
    Forward TCP connections to a cluster.

  kvorum grpc-proxy start [flags]
    Start a gRPC proxy, which shares watches among clients.

  kvorum --version
    Print the version.

  kvorum -h | --help
    Print this help and every flag.

  kvorum help [COMMAND]
    Print this help alone, or the help of a command such as demo.
"""
EXIT_OK: Final = 0
EXIT_FAILURE: Final = 1
EXIT_USAGE: Final = 2
_SUBCOMMANDS: Final = ("gateway", "grpc-proxy")
_EPHEMERAL: Final = "--ephemeral"


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command, and return the exit code. ``argv`` lacks the program's name."""
    arguments = list(sys.argv[1:] if argv is None else argv)
    open_standard_streams()
    show_command_line(without_secrets(sys.argv[1:]))
    try:
        if arguments == ["help"]:
            sys.stdout.write(USAGE)
            return EXIT_OK
        if arguments[:1] == ["help"]:
            arguments = _help_arguments(arguments[1:])
        if arguments[:1] == ["console"]:
            return console_command.run(arguments[1:])
        return _serve(arguments)
    except FlagError as error:
        sys.stderr.write(f"{without_credentials(str(error))}\n")
        return EXIT_USAGE
    except AddressSpaceError as error:
        sys.stderr.write(f"kvorum: {error}\n")
        return EXIT_FAILURE


def _help_arguments(topic: list[str]) -> list[str]:
    """Return the command line that prints the help for a command. Raises FlagError."""
    commands = ("demo", "console", *_SUBCOMMANDS)
    if topic[0] == "help" or topic[0].startswith("-"):
        return ["--help"]
    if topic[0] not in commands:
        raise FlagError(f"kvorum has no command {quote(topic[0])}; its commands are {', '.join(commands)}")
    return [*takewhile(lambda word: not word.startswith("-"), topic), "--help"]


def _serve(arguments: list[str]) -> int:
    """Run a member, a proxy or the demo. Raises FlagError."""
    if sys.platform == "win32":
        sys.stderr.write(f"kvorum: {NOT_ON_WINDOWS}\n")
        return EXIT_FAILURE
    if arguments[:1] == ["demo"]:
        require_64_bits()
        with suppress(KeyboardInterrupt):  # Ctrl-C may come during the imports
            return demo_command.run(arguments[1:])
        return EXIT_OK
    early = Logger([FdOutput(2)])  # until the flags that configure the log are parsed
    capture_standard_logging(early)
    handle_signals_like_go()
    raise_descriptor_limit()
    if arguments and arguments[0] in _SUBCOMMANDS:
        return proxy_command.run(arguments)
    is_ephemeral = _EPHEMERAL in arguments
    if is_ephemeral:
        arguments.remove(_EPHEMERAL)
    line = parse_command_line(arguments, FLAGS)
    if line.help:
        sys.stderr.write(USAGE + "\n")
        sys.stdout.write(help_text())
        return EXIT_OK
    if not line.rest and line.values.get("version"):
        sys.stdout.write(version_text())
        return EXIT_OK
    if line.values.get("check-config"):
        if is_ephemeral:
            raise FlagError("--check-config cannot be used with --ephemeral")
        has_variables = any(name.startswith("ETCD_") for name in os.environ)
        if len(line.values) == 1 and not line.rest and not has_variables:
            return check_config.run_for_service(_load)
        return check_config.run(partial(_load, arguments))
    if not is_ephemeral:
        return _start(arguments, early)
    require_64_bits()
    follows_peers = bool(os.environ.pop(FOLLOWS_PEERS, ""))
    arguments = ephemeral.prepare(arguments, os.environ)
    return _start(arguments, early, ephemeral.print_address, follows_peers=follows_peers)


def version_text() -> str:
    """Return the output of ``--version``. The first line is etcd's, because scripts parse it."""
    machine = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
    return (
        f"etcd Version: {ETCD_VERSION}\n"
        f"Kvorum Version: {__version__}\n"
        f"Python Version: {platform.python_implementation()} {platform.python_version()}\n"
        f"OpenSSL Version: {ssl.OPENSSL_VERSION.removeprefix('OpenSSL ')}\n"
        f"OS/Arch: {platform.system().lower()}/{machine}\n"
        f"Git SHA: {COMMIT or 'unknown'}\n"
        f"Build: {build_kind()}\n"
    )


def help_text() -> str:
    """Return the output of ``--help`` on stdout: every flag with its default, by group."""
    groups: dict[str, list[Flag]] = {}
    for flag in DOCUMENTED:
        groups.setdefault(flag.group, []).append(flag)
    parts = []
    for group, flags in groups.items():
        lines = [f"  --{flag.name} '{flag.shown_default or flag.default}'\n    {flag.help}" for flag in flags]
        parts.append(f"{group[0].upper()}{group[1:]}:\n" + "\n".join(lines))
    return "\n" + "\n\n".join(parts) + "\n"


def _start(
    arguments: list[str],
    early: Logger,
    ready: Callable[[Config], None] | None = None,
    *,
    follows_peers: bool = False,
) -> int:
    """Start a member. ``ready`` is called when it serves clients."""
    try:
        config = replace(_load(arguments, early), follows_peers=follows_peers)
        if os.environ.get("KVORUM_WAIT_FOR_MOUNTS") == "true":
            data = Path(config.data_dir)
            wal = Path(config.wal_dir or data / "member/wal")
            with suppress(UnicodeEncodeError):  # the validation refuses such a path
                wait_for_mounts((data, data / "member/snap", wal), early.warn)
        if config.proxy == "off" and not os.path.isdir(Path(config.data_dir) / "proxy"):
            require_64_bits()
        log = config.open_log()
    except ShadowedVariableError as error:
        early.fatal(str(error), {"environment-variable": error.variable})
        return EXIT_FAILURE
    except (ConfigError, OSError) as error:
        return _refused(early, arguments, error)
    capture_standard_logging(log)  # until the process ends, so that an uncaught error is a log line, too
    try:
        config.validate()
    except ConfigError as error:
        return _refused(log, arguments, error)
    return _run(config, arguments, log, ready)


def _load(arguments: list[str], log: Logger) -> Config:
    if (asked := os.environ.get("KVORUM_ETCD_VERSION", "")) not in ("", ETCD_VERSION):
        raise ConfigError(
            f"KVORUM_ETCD_VERSION={quote(asked)} is not a release from 3.4 to 3.7, such as 3.5.1"
        )
    return load(arguments, os.environ, log, default_host=default_host)


def _log_command(log: Logger, arguments: list[str]) -> None:
    release = {"kvorum-version": __version__, "git-sha": COMMIT}
    log.info("Running: ", release, args=["kvorum", *without_secrets(arguments)], build=build_kind())


def _refused(log: Logger, arguments: list[str], error: Exception) -> int:
    _log_command(log, arguments)
    # etcd logs a warning. The reason must also be there if warnings are off, as with --ephemeral.
    (log.warn if log.enabled(WARN) else log.fatal)("failed to verify flags", error=str(error))
    if str(error) == UNSET_ADVERTISE_CLIENT_URLS:
        log.warn("advertise client URLs are not set", error=error)
    return EXIT_FAILURE


def _run(config: Config, arguments: list[str], log: Logger, ready: Callable[[Config], None] | None) -> int:
    if config.is_given("config-file"):
        log.info(
            "loaded server configuration, other configuration command line flags and environment variables"
            " will be ignored if provided",
            path=config.value("config-file"),
        )
    _log_command(log, arguments)
    for name, reason in config.without_effect().items():
        log.info("flag has no effect", flag=f"--{name}", reason=reason)
    if not config.value("data-dir"):
        log.warn("'data-dir' was empty; using default", data_dir=config.data_dir)
    try:
        if config.proxy == "off":
            check_leftovers(config, may_wait=config.manages_membership)
        is_member, is_proxy = is_dir(config.member_path), is_dir(Path(config.data_dir) / "proxy")
    except OSError as error:
        fields = {"data-dir": config.data_dir, "error": str(error)}
        advice = "give the directory and its files to the user that runs this member, with chown -R"
        if isinstance(error, LeftoverError):
            fields |= {"error": error.problem, "advice": error.advice}
        elif isinstance(error, PermissionError):
            fields["advice"] = advice
        log.fatal("cannot access data directory", fields)
        return EXIT_FAILURE
    if is_member and is_proxy:
        log.fatal("invalid datadir; both member and proxy directories exist")
        return EXIT_FAILURE
    if is_member or is_proxy:
        log.info(
            "server has been already initialized",
            {"data-dir": config.data_dir, "dir-type": "member" if is_member else "proxy"},
        )
    if is_proxy or (config.proxy != "off" and not is_member):
        return run_proxy(config, log)
    require_64_bits()  # --proxy has no effect on the directory of a member
    with garbage.paused():  # imports leave little garbage
        kept_files.keep(log.warn)  # first, so that the imports need not search folders
        import_module("kvorum.member.process.lifecycle")  # now, so that its objects are frozen
        if not (config.peer_tls.empty and config.client_tls.empty):
            with suppress(ImportError):  # reported when a certificate is loaded
                import_module("kvorum.net.tls.trust.verification")
        garbage.own_process()
        garbage.freeze(None)
    try:
        run(config, log, ready)
    except FullClusterError as full:
        fallback = {"fallback-proxy": config.discovery_fallback, "error": full}
        log.warn("discovery cluster is full, falling back to proxy", fallback)
        return run_proxy(config, log)


if __name__ == "__main__":
    sys.exit(main())
