"""Settings from the variables that ``etcdctl`` reads."""

import os
from collections.abc import Mapping
from typing import NotRequired, TypedDict

from kvorum.base.duration import parse_duration
from kvorum.base.golang import parse_bool
from kvorum.client.security import Tls


class Arguments(TypedDict):
    """Arguments of ``Client`` and ``AsyncClient``."""

    endpoints: NotRequired[str]
    user: NotRequired[str]
    password: NotRequired[str]
    token: NotRequired[str]
    tls: NotRequired[Tls]
    timeout: NotRequired[float | None]


def from_environment(environment: Mapping[str, str] = os.environ) -> Arguments:
    """Return the arguments of a client for the ``ETCDCTL_*`` variables: ``Client(**from_environment())``.

    It reads ENDPOINTS, USER, PASSWORD, AUTH_JWT_TOKEN, CACERT, CERT, KEY, INSECURE_TRANSPORT,
    INSECURE_SKIP_TLS_VERIFY and COMMAND_TIMEOUT.

    Raises:
        ValueError: A variable has no valid value, or DISCOVERY_SRV is set in place of ENDPOINTS.
    """

    def variable(name: str) -> str:
        return environment.get(f"ETCDCTL_{name}", "")

    arguments: Arguments = {}
    if endpoints := variable("ENDPOINTS"):
        arguments["endpoints"] = endpoints
    elif variable("DISCOVERY_SRV"):  # the default endpoint may belong to another cluster
        raise ValueError("the client does not support ETCDCTL_DISCOVERY_SRV; set ETCDCTL_ENDPOINTS")
    if token := variable("AUTH_JWT_TOKEN"):
        arguments["token"] = token
    elif user := variable("USER"):
        if not (password := variable("PASSWORD")):
            user, _, password = user.partition(":")
        if password or not variable("USER").endswith(":"):  # for ``name:``, etcdctl uses the certificate
            arguments["user"] = user
            arguments["password"] = password
    files = variable("CACERT"), variable("CERT"), variable("KEY")
    skips_checks = variable("INSECURE_SKIP_TLS_VERIFY")
    verify = not (skips_checks and parse_bool(skips_checks))
    if any(files) or not verify or not parse_bool(variable("INSECURE_TRANSPORT") or "true"):
        arguments["tls"] = Tls(*files, verify=verify)
    if timeout := variable("COMMAND_TIMEOUT"):
        arguments["timeout"] = parse_duration(timeout).seconds or None
    return arguments
