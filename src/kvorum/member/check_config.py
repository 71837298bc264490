"""``kvorum --check-config``: print the effective settings, and check them with the member's own code.

It creates no file and listens on no port, so it can run beside a member with the same settings.
"""

import json
import os
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, final

from kvorum.base import limits
from kvorum.base.golang import quote
from kvorum.base.urls import Url
from kvorum.cluster.discovery.registry_client import settings_of
from kvorum.config.flag_table import REMOVED, SETTINGS
from kvorum.config.flags import FlagError
from kvorum.config.settings import Config, ConfigError, ShadowedVariableError
from kvorum.member.running import flag_checks
from kvorum.member.security import Security, SecurityError
from kvorum.member.tokens import Tokens
from kvorum.net.sockets import ListenError
from kvorum.net.tls.files import read_certificates, unusable_certificates
from kvorum.net.tls.info import TlsError, TlsInfo
from kvorum.net.tls.insecure_settings import refuse_insecure_settings, refuse_unused_certificate
from kvorum.net.tls.revocation import RevocationList
from kvorum.state.auth.tokens import TokenOptionsError
from kvorum.storage import layout
from kvorum.telemetry.logging import WARN, Logger
from kvorum.telemetry.redaction import shown_value, without_credentials
lazy from kvorum.config.service import read_service
lazy from kvorum.member.start.leftovers import check_leftovers

_REFUSALS: Final = (ConfigError, FlagError, ListenError, OSError, SecurityError, TlsError, TokenOptionsError)
_NOTHING_GIVEN: Final = "no settings were given, so only the defaults were checked\n"


def run_for_service(load: Callable[[list[str], Logger], Config]) -> int:
    """Check the settings of this host's service, as its user and in its directory, or else the defaults."""
    try:
        service = read_service()
    except ConfigError as error:
        _say("error", str(error))
        return 1
    if service is None:
        return run(partial(load, []))
    _say("note", "no settings were given, so those of kvorum.service are checked")
    os.environ.update(service.variables)
    os.chdir(service.directory)
    with service.as_user():
        return run(partial(load, service.arguments))


def run(load: Callable[[Logger], Config]) -> int:
    """Print the settings to stdout, warnings and errors to stderr. Returns 1 after an error, otherwise 0."""
    log = Logger([_Warnings()], level=WARN, sample=False)
    try:
        config = load(log)
    except ConfigError as error:
        _say(
            "error", f"{error.variable}: {error}" if isinstance(error, ShadowedVariableError) else str(error)
        )
        return 1
    sys.stdout.writelines(_settings(config))
    sys.stdout.flush()
    _say("note", _checked(config))
    for name, reason in config.without_effect().items():
        log.warn(f"--{name} has no effect: {reason}")
    checks: list[Callable[[], object]] = [
        config.log_settings,
        config.validate,
        partial(_check_members, config, log),
        partial(_check_certificates, config, log),
    ]
    if config.is_given("auth-token"):
        checks.append(partial(Tokens, config.auth_token, log))
    checks += flag_checks(config)
    errors: list[Exception] = []
    for check in checks:
        try:
            check()
        except _REFUSALS as error:
            errors.append(error)
    if advice := _advice_on_files(config):
        # Alone it is a warning, because the member may run as another user than this check.
        _say("error" if errors else "warning", advice)
    for refusal in errors:
        if not (advice and _is_denied_data(refusal, config)):
            _say("error", str(refusal))
    if errors:
        return 1
    for text in _self_repair(config, log):
        _say("note", text)
    sys.stderr.write("the configuration is valid\n" if _given(config) else _NOTHING_GIVEN)
    return 0


def _given(config: Config) -> set[str]:
    """Return the flags, variables and keys that have set something."""
    sources = (text for name, text in config.sources.items() if name not in ("check-config", "config-file"))
    return {source for text in sources for source in text.split(", ")}


def _checked(config: Config) -> str:
    """Return how many settings came from each kind of source."""
    counts = Counter(source.partition(" ")[0] for source in _given(config))
    if config.is_given("config-file"):
        places = {"key": f"the file {config.value('config-file')}, which overrides all flags and variables"}
    else:
        places = {"flag": "flags", "variable": "ETCD_ variables"}
    parts = (
        f"{counts[kind]} setting{'s' * (counts[kind] != 1)} from {place}" for kind, place in places.items()
    )
    return f"checking {' and '.join(parts)}; all others have their defaults"


def _advice_on_files(config: Config) -> str:
    """Return why a member of this user would refuse its files and what to do, or an empty string."""
    if sys.platform != "win32" and config.proxy == "off":
        try:
            check_leftovers(config, may_wait=config.manages_membership, read_only=True)
        except OSError as error:
            return str(error)
        except ValueError:
            return ""  # the validation reports a path that cannot be a file name
    return ""


def _is_denied_data(error: Exception, config: Config) -> bool:
    return isinstance(error, PermissionError) and Path(error.filename or "").is_relative_to(config.data_dir)


def _settings(config: Config) -> Iterator[str]:
    """Yield a line for each setting. Older names appear only if they are given."""
    values = {**config.values, "data-dir": config.data_dir, "max-request-bytes": config.max_request_bytes}
    for name in ("config-file", *SETTINGS):
        if not config.is_given(name) and name in (REMOVED - {"enable-v2"}) | {"config-file"}:
            continue
        value = values[name]
        source = config.sources.get(name) or (
            "default" if value == SETTINGS[name].default_value else "derived from other settings"
        )
        if isinstance(value, tuple):
            value = ",".join(shown_value(name, str(part)) for part in value)
        elif isinstance(value, str):
            value = value and shown_value(name, value)
        text = quote(value) if isinstance(value, str) else str(value).lower()
        yield f"{f'{name}: {text}':<63} # {source}\n"


def _self_repair(config: Config, log: Logger) -> Iterator[str]:
    """Yield what the flags of self-repair will do with these settings, and warn of those that limit them."""
    if config.auto_join:
        peers = ", ".join(name for name in config.initial_members() if name != config.name)
        founding = "It bootstraps a new one only if all of them respond and none has data"
        if config.initial_cluster_state == "existing":
            founding = "It never bootstraps one, because --initial-cluster-state is existing"
        if peers:
            yield f"--auto-join: without data, the member joins the cluster of {peers}. {founding}"
        else:
            yield (
                "--auto-join: --initial-cluster lists no other member, so without data, the member finds a"
                " cluster only if that contacts it within an election timeout. List the other members once"
                " there are any"
            )
    if config.stays_learner and (config.auto_join or config.auto_repair):
        log.warn("with --auto-promote-learners=false, a member that joins or is repaired stays a learner")
    if config.auto_repair:
        aside = os.path.join(config.data_dir, layout.SET_ASIDE)
        yield (
            "--auto-repair: without data, the member replaces the listed one with its name and peer URL."
            f" Damaged files go to {aside}, which keeps"
            f" {limits.MAX_SET_ASIDE_COPIES} copies, and the data comes from a peer. After"
            f" {limits.MAX_RECENT_REPAIRS} repairs within a day, the member waits for an operator"
        )
    if config.auto_remove_after:
        yield (
            f"--auto-remove-after: as the leader, the member removes another that has been unreachable for"
            f" {config.auto_remove_after}, but keeps {limits.FEWEST_VOTERS_AFTER_REMOVAL} voters"
        )
    if config.force_new_cluster:
        log.warn("--force-new-cluster is meant for one start of one member; remove it afterwards")


def _check_members(config: Config, log: Logger) -> None:
    """Check how a new member finds its cluster. A member with data ignores these settings."""
    if config.proxy != "off" or os.path.isdir(config.member_path):
        return
    if config.discovery_endpoints:
        settings_of(config)
    elif not config.discovery and not config.discovery_srv:
        config.verify_join_existing()
        try:
            if config.initial_cluster_state == "new":
                config.verify_bootstrap()
        except ConfigError as error:
            log.warn(f"{error}; the member starts only if both resolve to the same addresses")


def _check_certificates(config: Config, log: Logger) -> None:
    # A port with a self-signed certificate is checked apart, because the member would write that certificate.
    if config.peer_auto_tls and config.peer_tls.empty:
        _check_self_signed("peer", config.peer_tls, config.listen_peer_urls)
        config = replace(config, peer_auto_tls=False, listen_peer_urls=())
    if config.auto_tls and config.client_tls.empty:
        _check_self_signed("client", config.client_tls, config.client_ports)
        generated = config.client_tls._replace(cert_file="generated", self_signed=True)
        refuse_unused_certificate(generated, config.client_ports, config.listen_metrics_urls)
        config = replace(
            config, auto_tls=False, listen_client_urls=(), listen_client_http_urls=(), listen_metrics_urls=()
        )
    security = Security(config, log)
    for tls, info in ((security.peers, config.peer_tls), (security.clients, config.client_tls)):
        # A member starts with an expired certificate, but clients and members refuse it.
        if tls is not None and (reason := unusable_certificates(info.cert_file).get(1)):
            raise ConfigError(f"{info.cert_file}: {reason}")


def _check_self_signed(kind: str, info: TlsInfo, urls: Sequence[Url]) -> None:
    refuse_insecure_settings(kind, info, urls)
    if any(url.secure for url in urls) and info.trusted_ca_file:
        read_certificates(info.trusted_ca_file)
        if info.crl_file:
            RevocationList.load(info.crl_file)


@final
class _Warnings:
    """Prints log lines for a person."""

    def write(self, level: int, line: bytes) -> None:
        fields = json.loads(line)
        own = ("level", "ts", "logger", "caller", "msg", "stacktrace")
        details = ", ".join(f"{name}: {value}" for name, value in fields.items() if name not in own)
        _say("warning", f"{fields['msg']} ({details})" if details else fields["msg"])


def _say(kind: str, text: str) -> None:
    sys.stderr.write(f"{kind}: {without_credentials(text)}\n")
