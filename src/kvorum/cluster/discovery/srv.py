"""SRV records (RFC 2782) with the members of a new cluster, or with endpoints for clients.

``_etcd-server-ssl._tcp.<domain>`` and ``_etcd-server._tcp.<domain>`` list the members with ``https`` and
``http``. A member recognizes its own record by the address to which the name resolves. The other members get
numbers as names. ``_etcd-client-ssl._tcp`` and ``_etcd-client._tcp`` list endpoints. A service name, if
given, is appended to the first part. Queries go to the name servers in ``/etc/resolv.conf``, or to the one in
``KVORUM_DNS_SERVER``. Source of behaviour: etcd ``client/pkg/srv/srv.go``,
``embed.Config.GetDNSClusterNames``.
"""

import socket
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, final

import dns.asyncresolver
import dns.exception
import dns.name
import dns.rdatatype
import dns.resolver
from dns.rdtypes.IN.A import A
from dns.rdtypes.IN.AAAA import AAAA
from dns.rdtypes.IN.SRV import SRV

from kvorum.base.host_port import join_host_port, split_host_port
from kvorum.base.urls import Url, is_ip_address
from kvorum.net.host_names import addresses

DISCOVERY_DNS_SECONDS: Final = 10.0
"""Longest wait for an answer of the name servers (Go's resolver: twice five seconds)."""

SERVER_VARIABLE: Final = "KVORUM_DNS_SERVER"
"""Environment variable with the name server for discovery: ``address`` or ``address:port``."""

_DNS_PORT: Final = 53
_INSECURE, _SECURE = "http", "https"


class LookupFailedError(Exception):
    """A name cannot be resolved. The text is Go's."""


@final
@dataclass(frozen=True)
class SrvTarget:
    """The host and port of a service."""

    host: str
    """With a trailing dot."""
    port: int
    priority: int = 0
    weight: int = 0


@final
class Resolver:
    """Queries name servers like Go: with search domains, and again over TCP after a truncated response."""

    def __init__(self, environment: Mapping[str, str], seconds: float = DISCOVERY_DNS_SECONDS) -> None:
        """Create a resolver. ``seconds`` is the longest wait for a response.

        Raises:
            LookupFailedError: No name server is configured, or the one in the environment is invalid.
        """
        server = environment.get(SERVER_VARIABLE, "")
        self._is_special: Final = bool(server)
        try:
            self._resolver: Final = dns.asyncresolver.Resolver(configure=not server)
            self._resolver.lifetime = seconds
            if server:
                host, port = split_host_port(server) if ":" in server else (server, str(_DNS_PORT))
                self._resolver.nameservers = [host]
                self._resolver.port = int(port)
        except (dns.exception.DNSException, OSError, ValueError) as error:
            raise LookupFailedError(f"no name server: {error}") from None
        self._server: Final = server or f"{self._resolver.nameservers[0]}:{_DNS_PORT}"

    async def services(self, name: str) -> Sequence[SrvTarget]:
        """Return the SRV records of a name, by priority and weight. Raises LookupFailedError."""
        answer = await self._ask(name, dns.rdatatype.SRV)
        records = answer.rrset.processing_order() if answer.rrset is not None else []
        return [
            SrvTarget(record.target.to_text(), record.port, record.priority, record.weight)
            for record in records
            if isinstance(record, SRV)
        ]

    async def address(self, host: str) -> str:
        """Return a host's address. Raises LookupFailedError."""
        bare = host.removesuffix(".")
        if is_ip_address(bare):
            return bare
        if not self._is_special:  # the system's resolver, which later connections use as well
            try:
                found = await addresses(bare, 0)
            except OSError, ValueError:
                raise LookupFailedError(f"lookup {bare}: no such host") from None
            return str(min(found, key=lambda item: item[0] != socket.AF_INET)[4][0])
        try:
            answer = await self._ask(host, dns.rdatatype.A)
        except LookupFailedError:
            answer = await self._ask(host, dns.rdatatype.AAAA)
        for record in answer:
            if isinstance(record, A | AAAA):
                return str(record.address)
        raise LookupFailedError(f"lookup {bare} on {self._server}: no such host")

    async def _ask(self, name: str, kind: dns.rdatatype.RdataType) -> dns.resolver.Answer:
        try:
            return await self._resolver.resolve(name, kind, search=True)
        except dns.resolver.NXDOMAIN, dns.resolver.NoAnswer:
            why = "no such host"
        except dns.exception.Timeout:
            why = "i/o timeout"
        except dns.resolver.NoNameservers:
            why = "server misbehaving"
        except (dns.exception.DNSException, OSError) as error:
            why = str(error)
        raise LookupFailedError(f"lookup {name} on {self._server}: {why}")


@final
@dataclass(frozen=True)
class DnsCluster:
    """The members in SRV records."""

    nodes: list[str] = field(default_factory=list)
    """``name=scheme://host:port`` of each member. Other members are named ``0``, ``1``..."""
    local: dict[Url, Url] = field(default_factory=dict)
    """This member's advertised URLs, and their URLs in the records."""


@final
class MemberLookup:
    """Looks up the members of a domain. ``advertised`` are this member's own peer URLs.

    A record whose name does not resolve is left out, as in etcd, unless it is ``known`` from before.
    """

    def __init__(
        self, names: Resolver, domain: str, name: str, advertised: Sequence[Url], known: Sequence[Url] = ()
    ) -> None:
        self._known: Final = known
        self._names: Final = names
        self._domain: Final = domain
        self._name: Final = name
        self._advertised: Final = advertised

    async def look(self, service: str, scheme: str) -> DnsCluster:
        """Return the members in the records of one service.

        Raises:
            LookupFailedError: No record names a member. The text is etcd's.
        """
        own = {await self._tcp_address(url.host, url.port): url for url in self._advertised}
        found, problem = DnsCluster(), ""
        try:
            for target in await self._names.services(f"_{service}._tcp.{self._domain}"):
                problem = await self._take(found, own, target, scheme, service) or problem
        except LookupFailedError as error:
            problem = str(error)
        if found.nodes or not problem:
            return found
        raise LookupFailedError(f"error querying DNS SRV records for _{service} {problem}")

    async def _take(
        self, found: DnsCluster, own: Mapping[str, Url], target: SrvTarget, scheme: str, service: str
    ) -> str:
        """Add one record. Return an error text if the record is not usable."""
        url, advertised = Url(scheme, join_host_port(target.host.removesuffix("."), target.port)), None
        try:
            advertised = own.get(await self._tcp_address(target.host, str(target.port)))
        except LookupFailedError as error:
            if url not in self._known:
                return str(error)
        if advertised is not None and advertised.scheme != scheme:
            return (
                f"bootstrap at {url} from DNS for {service} has scheme mismatch with expected peer"
                f" {advertised}"
            )
        name = self._name
        if advertised is None:
            name = str(len(found.nodes) - len(found.local))
        else:
            found.local[advertised] = url
        found.nodes.append(f"{name}={url}")
        return ""

    async def _tcp_address(self, host: str, port: str) -> str:
        return join_host_port(await self._names.address(host), port)


def service_name(service: str, suffix: str, scheme: str) -> str:
    """Return the first part of a record's name, without the underscore."""
    secure = f"{service}-ssl" if scheme == _SECURE else service
    return f"{secure}-{suffix}" if suffix else secure


async def client_endpoints(names: Resolver, domain: str, suffix: str) -> list[str]:
    """Return a domain's client endpoints as URLs, those with TLS first. Raises LookupFailedError."""
    return [url for url, _ in await client_targets(names, domain, suffix)]


async def client_targets(names: Resolver, domain: str, suffix: str) -> list[tuple[str, SrvTarget]]:
    """Return the URLs of `client_endpoints`, each with its record.

    Raises:
        LookupFailedError: There are no records of either kind.
    """
    found: list[tuple[str, SrvTarget]] = []
    problems: list[str] = []
    for scheme in (_SECURE, _INSECURE):
        name = f"_{service_name('etcd-client', suffix, scheme)}._tcp.{domain}"
        try:
            targets = await names.services(name)
        except LookupFailedError as error:
            problems.append(str(error))
        else:
            found += [
                (f"{scheme}://{join_host_port(target.host, target.port)}", target) for target in targets
            ]
    if len(problems) > 1:
        raise LookupFailedError(f"dns lookup errors: {' and '.join(problems)}")
    return found
