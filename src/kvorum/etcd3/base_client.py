"""The part of a client below its methods: endpoints, the login, failover, and the exception for a status."""

import os
import random
import time
from collections.abc import Callable, Iterable
from functools import cached_property
from typing import Any, Final, NoReturn, Self

from google.protobuf.message import Message

from kvorum.client.address import Address
from kvorum.client.hidden import hidden, hidden_urls, hidden_user, safe_repr
from kvorum.client.security import Tls
from kvorum.client.threads import forks
from kvorum.client.transport.clusters import MIXED_CLUSTERS
from kvorum.etcd3 import etcdrpc, exceptions
from kvorum.etcd3.exceptions import ConnectionFailedError, is_rpc_error, rpc_error
from kvorum.etcd3.options import (
    PEM,
    GrpcOptions,
    Hosts,
    addresses_of,
    channel_options,
    hidden_pem,
    tls_advice,
)
from kvorum.etcd3.transport import Channel, Metadata
from kvorum.etcd3.watch import Watcher

type File = str | os.PathLike[str]

_CLASSES: Final[dict[str, type[exceptions.Etcd3Exception]]] = {
    "UNAVAILABLE": ConnectionFailedError,
    "DEADLINE_EXCEEDED": exceptions.ConnectionTimeoutError,
    "INTERNAL": exceptions.InternalServerError,
    "FAILED_PRECONDITION": exceptions.PreconditionFailedError,
}


class Endpoint:
    """A member for ``MultiEndpointEtcd3Client``.

    Args:
        host: The member's host.
        port: Its port for clients.
        secure: Whether to use TLS.
        creds: The result of ``get_secure_creds``, or a ``kvorum.client.Tls``. TLS needs it.
        time_retry: For how many seconds a client with ``failover`` avoids the endpoint after a failed call.
        opts: As ``grpc_options`` of ``client``.
    """

    def __init__(
        self,
        host: Hosts,
        port: int | str,
        secure: bool = True,
        creds: Tls | None = None,
        time_retry: float = 300.0,
        opts: GrpcOptions | None = None,
    ) -> None:
        self.host = host
        host = hidden_urls(host)
        if secure and creds is None:
            raise ValueError("a secure endpoint needs creds; pass secure=False for a member without TLS")
        if secure and not isinstance(creds, Tls):
            raise TypeError(
                "the credentials of grpcio cannot be read; use"
                " creds=MultiEndpointEtcd3Client.get_secure_creds(ca_cert, cert_key, cert_cert)"
            )
        self._addresses: Final = addresses_of(host, port, secure)
        if creds is not None and not all(address.secured for address in self._addresses):
            raise ValueError("with secure=False, the endpoint would not use its creds; pass secure=True")
        self._options: Final = dict(opts or ())
        self._channel: Channel | None = None
        self.netloc = ",".join(map(str, self._addresses))
        self.secure = secure
        self.protocol = "https" if secure else "http"
        self.credentials = creds
        self.time_retry = time_retry
        self.in_use = False
        self.last_failed: float = 0

    @safe_repr
    def __repr__(self) -> str:
        return f"Endpoint({self.protocol}://{self.netloc})"

    @property
    def channel(self) -> Channel:
        """A channel to this endpoint alone. Clients do not use it, so it cannot be replaced."""
        if self._channel is None:
            options = channel_options(self._addresses, self.credentials, self._options)
            self._channel = Channel(self._addresses, options)
        return self._channel

    def close(self) -> None:
        """Close ``channel``."""
        if self._channel is not None:
            self._channel.close()

    def fail(self) -> None:
        """Make clients with ``failover`` avoid the endpoint for ``time_retry`` seconds."""
        self.in_use, self.last_failed = False, time.time()

    def is_failed(self) -> bool:
        """Return whether the endpoint has failed within the last ``time_retry`` seconds."""
        return bool(self.last_failed) and 0 <= time.time() - self.last_failed < self.time_retry

    def use(self) -> Channel:
        """Mark the endpoint as in use, and return its channel. Raises ValueError if it has failed."""
        if self.is_failed():
            raise ValueError(f"{self} has failed within the last {self.time_retry} seconds")
        self.in_use, self.last_failed = True, 0
        return self.channel


class BaseClient:
    """Chooses the endpoint of each call, and turns its status into python-etcd3's exception."""

    def __init__(
        self,
        endpoints: Iterable[Endpoint] | None = None,
        timeout: float | None = None,
        user: str | None = None,
        password: str | None = None,
        failover: bool = False,
    ) -> None:
        user, password = hidden_user(user), hidden(password)
        if (user is None) != (password is None) or (password and not user):
            raise ValueError("authentication needs both user and password")
        self.endpoints = {endpoint.netloc: endpoint for endpoint in endpoints or ()}
        if not self.endpoints:
            raise ValueError("the client needs at least one endpoint")
        self.timeout = timeout
        self.failover = failover
        self._user = user
        self._by_address = {one: each for each in self.endpoints.values() for one in each._addresses}
        first = random.choice([*self.endpoints.values()])
        self._route = self._route_from(first)
        self._needs_steering = True
        shared = _shared_settings([*self.endpoints.values()])
        options = channel_options([*self._by_address], *shared)
        self._channel = Channel(self._route, options, user or "", password or "")
        if user:
            try:
                self._channel.login(timeout)
            except BaseException as error:
                self._channel.close()
                self._raise(error, also_raw=True)
        self.metadata: Metadata | None = self._channel.metadata
        self.call_credentials: object = self._channel.credentials
        self.watcher = self._own_watcher = self.get_watcher()
        forks.register(self)

    def _after_fork(self) -> None:
        self._needs_steering = True

    @safe_repr
    def __repr__(self) -> str:
        user = f" user={self._user.partition(':')[0]!r}" if self._user else ""
        return f"<{type(self).__name__} {','.join(self.endpoints)}{user}{' closed' * self._channel.closed}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError("a client cannot be copied or pickled; create another one")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections. Watches end with the status CANCELLED."""
        self._channel.close()
        for endpoint in self.endpoints.values():
            endpoint.close()

    @staticmethod
    def get_secure_creds(
        ca_cert: File | None, cert_key: File | None = None, cert_cert: File | None = None
    ) -> Tls:
        """Return the ``creds`` of an ``Endpoint`` for these PEM files. Raises OSError if one is missing."""
        ca_cert, cert_key, cert_cert = map(hidden_pem, (ca_cert, cert_key, cert_cert))
        if any(PEM.search(str(name)) for name in (ca_cert, cert_key, cert_cert)):
            raise ValueError('pass the names of PEM files, as in cert_key="client.key", not their contents')
        ca, cert, key = (os.path.abspath(name) if name else "" for name in (ca_cert, cert_cert, cert_key))
        for name in (ca_cert, cert_key, cert_cert):
            if name is not None:
                os.stat(name)
        return Tls(ca, cert, key)

    @property
    def channel(self) -> Channel:
        """The client's channel, for stubs. Calls through it have the user's present token."""
        return self._channel

    @channel.setter
    def channel(self, _: NoReturn) -> None:
        raise AttributeError("the channel cannot be replaced; pass certificates and options to the client")

    @property
    def endpoint_in_use(self) -> Endpoint:
        """The endpoint that got the last call, or gets the first."""
        return self._by_address[self._channel.address_in_use]

    def get_watcher(self) -> Watcher:
        """Return a new watcher, with its own thread for callbacks."""
        return Watcher(etcdrpc.WatchStub(self._channel), self.timeout, self.call_credentials, self.metadata)

    @cached_property
    def kvstub(self) -> etcdrpc.KVStub:
        """The stub for keys and transactions."""
        return etcdrpc.KVStub(self._channel)

    @cached_property
    def leasestub(self) -> etcdrpc.LeaseStub:
        """The stub for leases."""
        return etcdrpc.LeaseStub(self._channel)

    @cached_property
    def clusterstub(self) -> etcdrpc.ClusterStub:
        """The stub for members."""
        return etcdrpc.ClusterStub(self._channel)

    @cached_property
    def maintenancestub(self) -> etcdrpc.MaintenanceStub:
        """The stub for status, alarms, backups and defragmentation."""
        return etcdrpc.MaintenanceStub(self._channel)

    @cached_property
    def authstub(self) -> etcdrpc.AuthStub:
        """The stub for users and roles."""
        return etcdrpc.AuthStub(self._channel)

    @cached_property
    def auth_stub(self) -> etcdrpc.AuthStub:
        """The name of ``authstub`` in python-etcd3 0.12."""
        return self.authstub

    def _call(self, method: Callable[..., Any], request: Message | int, *, also_raw: bool = False) -> Any:
        """Call a method of a stub with the client's timeout and token."""
        if self.failover or self._needs_steering:
            self._steer()
        try:
            return method(request, self.timeout, credentials=self.call_credentials, metadata=self.metadata)
        except Exception as error:
            self._raise(error, also_raw=also_raw)

    def _raise(self, error: Any, *, also_raw: bool = False) -> NoReturn:
        """Raise python-etcd3's exception for an error.

        ``also_raw`` is for calls at which some release of it raises the ``grpc.RpcError`` instead.
        """
        kind = _CLASSES.get(error.code().name) if is_rpc_error(error) else None
        if kind is None:
            raise error
        details = error.details() if isinstance(error, exceptions.RpcError) else ""
        advice = tls_advice(details) if kind is ConnectionFailedError else ""
        if MIXED_CLUSTERS in details:  # no endpoint has failed, so none must wait for its ``time_retry``
            advice = details
        elif kind is not exceptions.PreconditionFailedError:
            self.endpoint_in_use.fail()
            self._needs_steering = True
        if also_raw:
            raise rpc_error(error.code().value[0], advice or details, kind) from None
        translated = kind(details)
        if isinstance(translated, ConnectionFailedError):
            translated.advice = advice
        raise translated from error

    def _steer(self) -> None:
        """Leave a failed endpoint if the client has ``failover``. Otherwise try it again."""
        self._own_watcher.leave_parent()
        chosen = current = self.endpoint_in_use
        if self.failover and current.is_failed():
            others = [endpoint for endpoint in self.endpoints.values() if not endpoint.is_failed()]
            if not others:
                raise exceptions.NoServerAvailableError("each endpoint has failed within its time_retry")
            chosen = others[0]
        count = len(self._by_address if self.failover else chosen._addresses)
        if chosen is not current or count != len(self._route):
            self._route = self._route_from(chosen)
            self._channel.route(self._route)
        if not chosen.in_use:
            for endpoint in self.endpoints.values():
                endpoint.in_use = endpoint is chosen
        chosen.last_failed = 0
        self._needs_steering = self.failover

    def _route_from(self, first: Endpoint) -> list[Address]:
        return [*dict.fromkeys([*first._addresses, *(self._by_address if self.failover else ())])]


def _shared_settings(endpoints: list[Endpoint]) -> tuple[Tls | None, dict[str, Any]]:
    """Return the certificates and options that the endpoints have. Raises ValueError if they differ."""
    certificates = {endpoint.credentials for endpoint in endpoints if endpoint.secure}
    if len(certificates) > 1 or any(endpoint._options != endpoints[0]._options for endpoint in endpoints):
        raise ValueError("all endpoints of a client must have the same creds and opts")
    return next(iter(certificates), None), endpoints[0]._options
