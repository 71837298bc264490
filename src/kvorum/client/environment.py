"""Settings from the variables that ``etcdctl`` reads."""

import os
from collections.abc import Callable, Mapping
from typing import NotRequired, TypedDict

from kvorum.base.duration import parse_duration
from kvorum.base.golang import parse_bool
from kvorum.client.hidden import hidden, hidden_urls, hidden_user
from kvorum.client.security import Tls, hidden_tls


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
        ValueError: A variable has no valid value, ENDPOINTS is set but empty, PASSWORD is set without USER,
            or DISCOVERY_SRV or CLIENT_DIR is set in place of ENDPOINTS.
    """
    environment = {name: hidden(text) for name, text in environment.items() if name.startswith("ETCDCTL_")}

    def variable(name: str) -> str:
        return str(environment.get(f"ETCDCTL_{name}") or "")

    def parsed[T](name: str, parse: Callable[[str], T], default: str) -> T:
        try:
            return parse(variable(name) or default)
        except ValueError as error:
            raise ValueError(f"ETCDCTL_{name}: {error}") from None

    arguments: Arguments = {}
    if endpoints := hidden_urls(variable("ENDPOINTS")):
        arguments["endpoints"] = endpoints
    elif variable("DISCOVERY_SRV"):  # the default endpoint may belong to another cluster
        raise ValueError("the client does not support ETCDCTL_DISCOVERY_SRV; set ETCDCTL_ENDPOINTS")
    elif variable("CLIENT_DIR"):
        raise ValueError("the client does not read ETCDCTL_CLIENT_DIR; set the variables of its client.env")
    elif "ETCDCTL_ENDPOINTS" in environment:
        raise ValueError("ETCDCTL_ENDPOINTS is empty; set it to host:2379, or unset it for localhost:2379")
    if token := hidden(variable("AUTH_JWT_TOKEN")):
        arguments["token"] = token
    elif user := hidden_user(variable("USER")):
        if not (password := hidden(variable("PASSWORD"))):
            user, password = user.partition(":")[0], hidden(user.partition(":")[2])
        if password or not variable("USER").endswith(":"):  # for ``name:``, etcdctl uses the certificate
            arguments["user"] = user
            arguments["password"] = password
    elif variable("PASSWORD"):
        raise ValueError("ETCDCTL_PASSWORD is set without ETCDCTL_USER; set both, or neither")
    tls = hidden_tls(Tls(variable("CACERT"), variable("CERT"), variable("KEY")))
    verify = not parsed("INSECURE_SKIP_TLS_VERIFY", parse_bool, "false")
    if tls != Tls() or not verify or not parsed("INSECURE_TRANSPORT", parse_bool, "true"):
        arguments["tls"] = tls._replace(verify=verify)
    if variable("COMMAND_TIMEOUT"):
        arguments["timeout"] = parsed("COMMAND_TIMEOUT", parse_duration, "").seconds or None
    return arguments
