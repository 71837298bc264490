"""The commands of ``kvorumutl cert`` and ``kvorumutl cluster``, and their flags."""

from collections.abc import Mapping, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any, Final

from kvorum.config.flags import BOOL, STRING, UINT, Flag
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_BAD_FEATURE, CtlError
from kvorum.tools.cli.tool import Command
lazy from kvorum.tools.utl.cert.create import create_clients, create_members, create_proxies
lazy from kvorum.tools.utl.cert.files import read_pipe
lazy from kvorum.tools.utl.cert.listing import print_list
lazy from kvorum.tools.utl.cert.renew import renew
lazy from kvorum.tools.utl.cert.rotate import rotate
lazy from kvorum.tools.utl.setup.cluster import add_host, create_cluster

_CENTURY_DAYS: Final = 36525
_DIRECTORY: Final = Flag("certs-dir", STRING, ".", "the directory with the CAs and their certificates")


def _create_options() -> list[Flag]:
    return [_DIRECTORY, Flag("days", UINT, "365", "the lifetime of the certificates, except the CAs")]


def _cluster_options() -> list[Flag]:
    return [
        *_create_options(),
        Flag("archive-url", STRING, "", "where backups go: file:///PATH or s3://BUCKET/PREFIX (required)"),
        Flag("with-aws-keys", BOOL, "false", "give the members this shell's keys for S3"),
    ]


def _client_options() -> list[Flag]:
    usage = "name no user, as the JSON gateway requires; the client then needs a password"
    return [*_create_options(), Flag("no-common-name", BOOL, "false", usage)]


def _renew_options() -> list[Flag]:
    return [
        _DIRECTORY,
        Flag("days", UINT, "", "the lifetime of the certificates, except the CAs  [the previous lifetime]"),
        Flag("ca", BOOL, "false", "also extend the CAs, which keep their names and keys"),
    ]


def _rotate_options() -> list[Flag]:
    usage = "do not ask the hosts whether they have the files of the previous phase"
    return [_DIRECTORY, Flag("skip-host-check", BOOL, "false", usage)]


def _lifetime(params: Mapping[str, Any]) -> timedelta:
    if params["days"] not in range(1, _CENTURY_DAYS + 1):
        raise CtlError(EXIT_BAD_ARGUMENTS, f"--days must be between 1 and {_CENTURY_DAYS}")
    return timedelta(days=params["days"])


def _check(words: Sequence[str], params: Mapping[str, Any], *formats: str) -> None:
    """Refuse an unsupported format, and an empty path, which would mean the current directory."""
    read_pipe.cache_clear()  # an earlier command of this process may have read another pipe at the same path
    if params["write_out"] not in ("simple", *formats):
        raise CtlError(EXIT_BAD_FEATURE, f"{params['write_out']} not supported as output format")
    if "" in (*words, params["certs_dir"]):
        raise CtlError(EXIT_BAD_ARGUMENTS, "a name or path is empty")


def _create(words: Sequence[str], params: Mapping[str, Any]) -> None:
    _check(words, params)
    create_members(Path(params["certs_dir"]), words, _lifetime(params))


def _create_cluster(words: Sequence[str], params: Mapping[str, Any]) -> None:
    _check(words, params)
    directory, url = Path(params["certs_dir"]), params["archive_url"]
    create_cluster(directory, words, _lifetime(params), url, with_aws_keys=params["with_aws_keys"])


def _add_host(words: Sequence[str], params: Mapping[str, Any]) -> None:
    _check(words, params)
    add_host(Path(params["certs_dir"]), words, _lifetime(params))


def _create_client(words: Sequence[str], params: Mapping[str, Any]) -> None:
    _check(words, params)
    names_users = not params["no_common_name"]
    create_clients(Path(params["certs_dir"]), words, _lifetime(params), names_users=names_users)


def _create_proxy(words: Sequence[str], params: Mapping[str, Any]) -> None:
    _check(words, params)
    create_proxies(Path(params["certs_dir"]), words, _lifetime(params))


def _list(words: Sequence[str], params: Mapping[str, Any]) -> None:
    _check(words, params, "json", "table")
    print_list([Path(word) for word in words or [params["certs_dir"]]], params["write_out"])


def _renew(words: Sequence[str], params: Mapping[str, Any]) -> None:
    _check(words, params)
    paths = [Path(word) for word in words or [params["certs_dir"]]]
    lifetime = None if params["days"] == "" else _lifetime(params)
    renew(Path(params["certs_dir"]), paths, lifetime, extends_cas=params["ca"])


def _rotate(words: Sequence[str], params: Mapping[str, Any]) -> None:
    _check(words, params)
    rotate(Path(params["certs_dir"]), " ".join(words), checks_hosts=not params["skip_host_check"])


CERT_COMMANDS: Final = (
    Command("cluster create", "HOST[,ADDRESS...]...",
            "Write a folder with certificates and settings for each host, and one for the administrator.",
            _create_cluster, _cluster_options),
    Command("cluster add", "HOST[,ADDRESS...]...", "Write the folder of a host that will join the cluster.",
            _add_host, _create_options),
    Command("cert create", "HOST[,ADDRESS...]...",
            "Create a folder of certificates for each member, and both CAs on first use.", _create,
            _create_options),
    Command("cert create-client", "USER...", "Issue a client certificate for each user.", _create_client,
            _client_options),
    Command("cert create-proxy", "HOST[,ADDRESS...]...",
            "Issue a certificate for each gRPC proxy or load balancer.", _create_proxy, _create_options),
    Command("cert list", "[PATH...]", "Print when each certificate expires, the earliest first.", _list,
            lambda: [_DIRECTORY]),
    Command("cert renew", "[PATH...]", "Renew certificates with the same names and keys.", _renew,
            _renew_options),
    Command("cert rotate-ca", "trust|reissue|finish",
            "Replace the CAs and all keys in three phases, without a restart.", _rotate, _rotate_options),
)  # fmt: skip
