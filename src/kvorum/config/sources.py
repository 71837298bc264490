"""Read the configuration from the command line, the environment and a file.

As in etcd: with ``--config-file`` (or ``ETCD_CONFIG_FILE``), only the file and the defaults count. Otherwise
a flag counts, then its ``ETCD_*`` variable, then the default. Setting both a flag and its variable is an
error. Source of behaviour: etcd ``server/etcdmain/config.go`` and ``pkg/flags``.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields
from typing import Any, Final
lazy from difflib import get_close_matches

from kvorum.base import limits
from kvorum.base.golang import quote
from kvorum.base.urls import Url
from kvorum.config.feature_gates import FLAGS_OF_GATES, FeatureGates, setting
from kvorum.config.flag_support import DEPRECATED, UNSUPPORTED
from kvorum.config.flag_table import FLAGS, REMOVED, RENAMED_FLAGS, SETTINGS
from kvorum.config.flags import IGNORED, Value, parse_command_line
from kvorum.config.ignored import Ignored, refuse_ignored
from kvorum.config.settings import DEFAULT_NAME, Config, ConfigError, ShadowedVariableError, flag_of
from kvorum.config.stray_text import stray_text_warnings
from kvorum.config.typos import character_hint, yaml_hint
from kvorum.runtime.system.regular_files import read_file
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.redaction import HIDDEN, shown_value
lazy from kvorum.config.file import ConfigFileError, parse_config_file

_ZERO_IS_DEFAULT: Final = (
    "snapshot-count", "snapshot-catchup-entries", "backend-batch-interval", "backend-batch-limit",
    "compaction-batch-limit", "compaction-sleep-interval", "watch-progress-notify-interval",
    "warning-unary-request-duration", "auth-token-ttl",
)  # fmt: skip
"""etcd replaces 0 by the default where it uses these. Generated files have 0 for all that is not set."""
_OTHER_VARIABLES: Final = re.compile(r"(AWS|OTEL|SSL_CERT)_\w+|(?i:(https?|no)_proxy)|TMPDIR")
"""The variables without a flag that a member or its libraries read."""


def load(
    arguments: Sequence[str],
    environment: Mapping[str, str],
    log: Logger,
    *,
    read_file: Callable[[str], bytes] = read_file,
    default_host: Callable[[], str] = lambda: "",
) -> Config:
    """Return the configuration from the command line, the environment or a file, not yet validated.

    ``log`` gets which variables are used and which are unknown, as in etcd. ``default_host`` returns this
    machine's address, or "" if it is unknown. It is advertised for a listener on 0.0.0.0.

    Raises:
        FlagError: One line for the user, exit code 2.
        ConfigError: For the log, exit code 1.
    """
    line = parse_command_line(arguments, FLAGS)
    if line.rest:
        raise ConfigError(f"'{line.rest[0]}' is not a valid flag{character_hint(line.rest[0])}")
    path = str(line.values.get("config-file") or environment.get("ETCD_CONFIG_FILE", ""))
    ignored: list[Ignored] = []
    if path:
        for name, flag in FLAGS.items():
            if value := line.values.get(name, environment.get(flag.environment)):
                source = _source(name, line.values)
                ignored.append(Ignored(source, name, value, "is ignored beside a configuration file"))
        _warn_of_stray_text({_source("config-file", line.values): path}, "", log)
        in_file = _from_file(path, read_file, log, ignored)
        _warn_of_stray_text(dict(in_file.values()), "key ", log)
        given = {name: value for name, (_, value) in in_file.items()} | {"config-file": path}
        sources = {name: f"key {key}" for name, (key, _) in in_file.items()}
        sources["config-file"] = _source("config-file", line.values)
    else:
        _warn_of_stray_text(line.values, "flag --", log)
        variables = {flag.environment: environment.get(flag.environment) for flag in FLAGS.values()}
        _warn_of_stray_text(variables, "variable ", log)
        given = {**line.values, **_from_environment(line.values, environment, log, ignored)}
        given = {name: value for name, value in given.items() if FLAGS[name].kind != IGNORED}
        sources = {name: _source(name, line.values) for name in given}
    others = {name: text for name, text in environment.items() if _OTHER_VARIABLES.fullmatch(name)}
    _warn_of_stray_text(others, "variable ", log)
    _resolve_old_authorities(given, sources, line.values, log)
    for name, reason in _leftovers(given).items():
        if path or name not in line.values:
            log.warn("setting has no effect", source=sources[name], reason=reason)
            ignored.append(Ignored(sources[name], name, given.pop(name), "has no effect"))
    _resolve_renamed(given, sources, log)
    _resolve_gates(given, sources, log)
    _drop_zeros(given, log, from_file=bool(path))
    values = {name: flag.default_value for name, flag in {**FLAGS, **SETTINGS}.items()} | given
    _settle_defaults(values, given, from_file=bool(path))
    _advertise_default_host(values, default_host, log)
    config = _build(values, {name: sources[name] for name in given})
    refuse_ignored(config, ignored)
    return config


def _warn_of_stray_text(values: Mapping[str, object], prefix: str, log: Logger) -> None:
    for warning in stray_text_warnings(values, prefix):
        log.warn(warning)


def _source(name: str, line: Mapping[str, Value]) -> str:
    return f"flag --{name}" if name in line else f"variable {FLAGS[name].environment}"


def _from_file(
    path: str, read_file: Callable[[str], bytes], log: Logger, ignored: list[Ignored]
) -> dict[str, tuple[str, Value]]:
    try:
        data = read_file(path)
        return parse_config_file(data, log.with_fields(path=path), ignored)
    except OSError as error:
        raise ConfigError(f"open {path}: {(error.strerror or str(error)).lower()}") from None
    except ConfigFileError as error:
        raise ConfigError(f"{error}{yaml_hint(data)}") from None


def _from_environment(
    line: Mapping[str, Value], environment: Mapping[str, str], log: Logger, ignored: list[Ignored]
) -> dict[str, Value]:
    values: dict[str, Value] = {}
    used = {"ETCD_VERSION", "ETCD_UNSUPPORTED_ARCH"}  # neither sets a flag
    if environment.get("ETCD_VERSION"):
        log.warn(
            "cannot set special environment variable", key="ETCD_VERSION", value=environment["ETCD_VERSION"]
        )
    problem = ""
    for name in sorted(FLAGS.keys() - {"check-config"}):
        flag, variable = FLAGS[name], FLAGS[name].environment
        text = environment.get(variable, "")
        if name in line or not text or variable in used:
            continue
        used.add(variable)
        try:
            values[name] = flag.parse(text)
        except ValueError as error:
            if name in REMOVED:
                log.warn("setting has no effect", source=_source(name, line), reason=error)
            else:
                problem = f"invalid value {quote(text)} for {variable}: {error}"
            continue
        log.info(
            "recognized and used environment variable",
            {"variable-name": variable, "variable-value": shown_value(name, text)},
        )
    shadowing = {FLAGS[name].environment for name in line}
    for variable in environment:
        if variable in used:
            continue
        if variable in shadowing:
            raise ShadowedVariableError(variable)
        if variable.startswith("ETCD_"):
            # Its value may be a secret, such as ETCD_ROOT_PASSWORD of some container images.
            shown = {"environment-variable": f"{variable}={HIDDEN}"}
            known = [flag.environment for flag in FLAGS.values()]
            found = get_close_matches(variable, known, n=1, cutoff=0.85)  # many are meant for other programs
            if found and found[0] != variable:
                shown["nearest-variable"] = found[0]
            log.warn("unrecognized environment variable", shown)
            ignored.append(Ignored(f"variable {variable}", variable, environment[variable]))
    if problem:
        raise ConfigError(problem)
    return values


def _resolve_old_authorities(
    given: dict[str, Value], sources: dict[str, str], line: Mapping[str, Value], log: Logger
) -> None:
    """Take a variable or key ``ca-file`` as the trusted CA file of a port with TLS, as etcd 3.3 does."""
    for twin in ("", "peer-"):
        old, new = f"{twin}ca-file", f"{twin}trusted-ca-file"
        if old in line or not given.get(old) or given.get(new) or not given.get(f"{twin}cert-file"):
            continue
        # Scripts also keep the CA for their clients in ETCD_CA_FILE, so that alone may mean either.
        if twin or "config-file" in given or given.get("client-cert-auth"):
            log.warn(f"--{old} is deprecated; use --{new}")
            given[new], sources[new] = given.pop(old), sources[old]


def _leftovers(given: Mapping[str, Value]) -> dict[str, str]:
    """Return the settings that are errors as flags, but with which an etcd starts as variables or keys."""
    found = {
        name: reason
        for name, reason in UNSUPPORTED.items()
        if given.get(name, FLAGS[name].default_value) != FLAGS[name].default_value
    }
    if given.get("enable-v2"):  # etcd 3.4 and 3.5 would serve other v2 keys than Kvorum does
        found.pop("experimental-enable-v2v3", None)
    is_static = given.get("initial-cluster", "") not in ("", FLAGS["initial-cluster"].default)
    if is_static or given.get("discovery-srv") or given.get("discovery-endpoints"):
        v2_discovery = filter(given.get, ("discovery", "discovery-proxy"))
        found |= dict.fromkeys(v2_discovery, "another setting says how to find the members")
    for flag, gate in FLAGS_OF_GATES.items():
        if flag in given and gate in FeatureGates(_gate_settings(given)).given:
            found[flag] = f"feature-gates sets {gate}"
    if given.get("auto-compaction-mode") == "" and given.get("auto-compaction-retention"):
        found["auto-compaction-retention"] = "auto-compaction-mode is empty"
    return found


def _resolve_renamed(given: dict[str, Value], sources: dict[str, str], log: Logger) -> None:
    """Copy values of old flag names to their new names, and translate ``--debug``."""
    for old, new in RENAMED_FLAGS.items():
        if old in given:
            log.warn(f"--{old} is deprecated; use --{new}")
            given.setdefault(new, given[old])
            sources.setdefault(new, sources[old])
    for name, warning in DEPRECATED.items():
        if name in given:
            log.warn(warning)
    if given.get("debug"):
        log.warn("--debug is deprecated; use --log-level debug")
        given.setdefault("log-level", "debug")
        sources.setdefault("log-level", sources["debug"])


def _gate_settings(given: Mapping[str, Value]) -> tuple[str, ...]:
    settings = given.get("feature-gates", ())
    assert isinstance(settings, tuple)
    return tuple(map(str, settings))


def _resolve_gates(given: dict[str, Value], sources: dict[str, str], log: Logger) -> None:
    """Add to ``--feature-gates`` what the older flags of single features set.

    Raises:
        ConfigError: A feature is set by both.
    """
    gates = FeatureGates(_gate_settings(given))
    for flag, gate in FLAGS_OF_GATES.items():
        if flag not in given:
            continue
        old, new = (setting(name, is_on=bool(given[flag])) for name in (flag, gate))
        if gate in gates.given:
            use = f"--feature-gates={setting(gate, is_on=gates.is_enabled(gate))}"
            raise ConfigError(
                f"cannot specify both flags: --{old} and {use} at the same time, please just use {use}"
            )
        log.warn(f"--{flag} is deprecated; use --feature-gates={new}")
        given["feature-gates"] = (*_gate_settings(given), new)
        sources["feature-gates"] = ", ".join(filter(None, (sources.get("feature-gates"), sources[flag])))
    gates = FeatureGates(_gate_settings(given))
    if gates.is_enabled("LeaseCheckpointPersist") and not gates.is_enabled("LeaseCheckpoint"):
        log.warn("feature gate LeaseCheckpointPersist has no effect without feature gate LeaseCheckpoint")


def _drop_zeros(given: dict[str, Value], log: Logger, *, from_file: bool) -> None:
    """Remove the numbers that stand for the default."""
    for name in (*_ZERO_IS_DEFAULT, *(["self-signed-cert-validity"] if from_file else [])):
        if given.get(name) == 0:
            del given[name]
    for name in ("compact-hash-check-time", "compaction-batch-limit", "watch-progress-notify-interval"):
        value = given.get(name)
        if isinstance(value, int) and value <= 0:
            log.warn(f"--{name} must be >0 (set to {value}); using the default, {FLAGS[name].default}")
            del given[name]


def _settle_defaults(values: dict[str, Value], given: Mapping[str, Value], *, from_file: bool) -> None:
    """Apply the defaults that depend on other flags."""
    falls_back = values["discovery"] and values["discovery-fallback"] == "proxy"
    may_be_proxy = values["proxy"] != "off" or falls_back
    not_advertised = "listen-client-urls" in given and "advertise-client-urls" not in given
    if not from_file and not_advertised and not may_be_proxy:
        values["advertise-client-urls"] = ()
    discovered = any(values[name] for name in ("discovery", "discovery-srv", "discovery-endpoints"))
    if from_file:
        if discovered and values["initial-cluster"] == FLAGS["initial-cluster"].default:
            values["initial-cluster"] = ""
    elif (discovered or values["discovery-srv-name"]) and "initial-cluster" not in given:
        values["initial-cluster"] = ""


def _advertise_default_host(values: dict[str, Value], default_host: Callable[[], str], log: Logger) -> None:
    """Advertise this machine's address for listeners on 0.0.0.0.

    Then ``--initial-cluster`` lists this member with that address, unless it is set. Source of behaviour:
    etcd ``embed.Config.UpdateDefaultClusterFromName``.
    """
    pairs = (
        ("listen-peer-urls", "initial-advertise-peer-urls"),
        ("listen-client-urls", "advertise-client-urls"),
    )
    host = ""
    for listen, advertise in pairs:
        listening = values[listen]
        assert isinstance(listening, tuple)
        first = listening[0] if listening else None
        if values[advertise] != FLAGS[advertise].default_value or not isinstance(first, Url):
            continue
        if first.is_unix or first.host != "0.0.0.0":  # noqa: S104 - compared, not bound
            continue
        host = host or default_host()
        if host:
            values[advertise] = (Url("http", f"{host}:{first.port}"),)
    if host:
        log.info("detected default host for advertise", host=host)
    unnamed = values["initial-cluster"] == FLAGS["initial-cluster"].default_value
    if unnamed and values["name"] != DEFAULT_NAME:
        urls = values["initial-advertise-peer-urls"]
        assert isinstance(urls, tuple)
        values["initial-cluster"] = ",".join(f"{values['name'] or DEFAULT_NAME}={url}" for url in urls)


def _build(values: Mapping[str, Value], sources: Mapping[str, str]) -> Config:
    typed: dict[str, Any] = {
        item.name: values[flag_of(item.name)]
        for item in fields(Config)
        if item.name not in ("values", "sources", "founding_id", "follows_peers")
    }
    typed["data_dir"] = typed["data_dir"] or f"{values['name']}.etcd"
    typed["max_request_bytes"] = min(typed["max_request_bytes"], limits.MAX_CONFIGURABLE_REQUEST_BYTES)
    return Config(**typed, values=values, sources=sources)
