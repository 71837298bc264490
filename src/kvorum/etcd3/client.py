"""The clients, and what their methods return."""

import weakref
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final, Literal, Protocol, Unpack, overload

from kvorum.client.hidden import hidden, hidden_urls, hidden_user
from kvorum.errors import CANCELLED
from kvorum.etcd3 import transactions
from kvorum.etcd3.base_client import Endpoint, File
from kvorum.etcd3.events import Event
from kvorum.etcd3.exceptions import RpcError, rpc_error
from kvorum.etcd3.extending import Extendable, handle_errors
from kvorum.etcd3.leases import Lease
from kvorum.etcd3.locks import Lock
from kvorum.etcd3.members import Member
from kvorum.etcd3.messages import GetOptions, ReadOptions, UnsortedOptions, end_of
from kvorum.etcd3.options import GrpcOptions, Hosts, addresses_of, hidden_pem
from kvorum.etcd3.record import Record
from kvorum.etcd3.transactions import BaseCompare, Operation
from kvorum.etcd3.transport import EtcdTokenCallCredentials
from kvorum.etcd3.utils import AnyLease, Text, refuse_negative, response_to_event_iterator
from kvorum.etcd3.watch import Inbox, PrefixWatchOptions, WatchOptions, WatchResponse
from kvorum.proto import kv_pb2
from kvorum.proto import rpc_pb2 as pb

__all__ = [
    "Alarm", "Endpoint", "Etcd3Client", "EtcdTokenCallCredentials", "KVMetadata", "MultiEndpointEtcd3Client",
    "Status", "Transactions", "client",
]  # fmt: skip

type Cancel = Callable[[], None]
_handle_errors: Final = handle_errors  # programs import it, although it is private
_ALARMS: Final = {"none": pb.NONE, "no space": pb.NOSPACE}


class _Writable(Protocol):
    def write(self, data: bytes, /) -> object: ...


class Transactions:
    """The classes of comparisons and operations, under the names that ``client.transactions`` has."""

    value = transactions.Value
    version = transactions.Version
    create = transactions.Create
    mod = transactions.Mod
    put = transactions.Put
    get = transactions.Get
    delete = transactions.Delete
    txn = transactions.Txn

    def __repr__(self) -> str:
        return "Transactions()"


class KVMetadata(Record):
    """What a read returns about a key besides its value."""

    _hidden = ("response_header",)

    def __init__(self, keyvalue: kv_pb2.KeyValue, header: pb.ResponseHeader) -> None:
        self.key: bytes = keyvalue.key
        self.create_revision: int = keyvalue.create_revision
        self.mod_revision: int = keyvalue.mod_revision
        self.version: int = keyvalue.version
        self.lease_id: int = keyvalue.lease
        self.response_header = header


class Status(Record):
    """What a member reports about itself. ``leader`` is None during an election."""

    def __init__(
        self, version: str, db_size: int, leader: Member | None, raft_index: int, raft_term: int
    ) -> None:
        self.version = version
        self.db_size = db_size
        self.leader = leader
        self.raft_index = raft_index
        self.raft_term = raft_term


class Alarm(Record):
    """An alarm. ``alarm_type`` is ``etcdrpc.NOSPACE`` or ``etcdrpc.CORRUPT``."""

    def __init__(self, alarm_type: int, member_id: int) -> None:
        self.alarm_type = alarm_type
        self.member_id = member_id


def _pairs(kvs: Iterable[kv_pb2.KeyValue], header: pb.ResponseHeader) -> Iterator[tuple[bytes, KVMetadata]]:
    """Yield values with their metadata. A call of ``KVMetadata.__init__`` for each would be 8% slower."""
    new = object.__new__
    for kv in kvs:
        metadata = new(KVMetadata)
        metadata.key = kv.key
        metadata.create_revision = kv.create_revision
        metadata.mod_revision = kv.mod_revision
        metadata.version = kv.version
        metadata.lease_id = kv.lease
        metadata.response_header = header
        yield kv.value, metadata


class MultiEndpointEtcd3Client(Extendable):
    """A client of one of several endpoints, which it chooses at random. Threads may share it.

    Args:
        endpoints: The members.
        timeout: The longest time for a call, in seconds. None is no limit, but a call fails at once if no
            member accepts a connection.
        user: The name to log in with. The client gets a new token whenever it needs one.
        password: The user's password.
        failover: Whether to change to another endpoint if this one fails. Reads and watches continue there.
            A write is sent again only if it has certainly not been executed.
    """

    transactions = Transactions()

    # -- reads ---------------------------------------------------------------------------------------------

    def _range(self, key: Text, range_end: Text | None = None, **options: Any) -> pb.RangeResponse:
        request = self._build_get_range_request(key, range_end=range_end, **options)
        response: pb.RangeResponse = self._call(self.kvstub.Range, request)
        return response

    @overload
    def get_response(self, key: Text, serializable: bool, /) -> pb.RangeResponse: ...
    @overload
    def get_response(self, key: Text, **kwargs: Unpack[GetOptions]) -> pb.RangeResponse: ...
    def get_response(self, key: Text, serializable: bool = False, **kwargs: Any) -> pb.RangeResponse:
        """Return the member's whole response for a key."""
        return self._range(key, serializable=serializable, **kwargs)

    def get(self, key: Text, **kwargs: Unpack[GetOptions]) -> tuple[bytes, KVMetadata] | tuple[None, None]:
        """Return the value and the metadata of a key, or ``(None, None)`` if it does not exist."""
        response = self.get_response(key, **kwargs)
        if kvs := response.kvs:
            kv = kvs[-1]
            return kv.value, KVMetadata(kv, response.header)
        if response.count and kwargs.get("count_only"):
            raise ValueError("get cannot return a count; use get_response(...).count")
        return None, None

    def get_prefix_response(self, key_prefix: Text, **kwargs: Unpack[ReadOptions]) -> pb.RangeResponse:
        """Return the member's whole response for the keys with a prefix."""
        if "range_end" in kwargs or "key" in kwargs:
            raise TypeError("Don't use range_end or key here, because the prefix determines the range")
        return self._range(key_prefix, end_of(key_prefix), **kwargs)

    def get_prefix(
        self, key_prefix: Text, **kwargs: Unpack[ReadOptions]
    ) -> Iterator[tuple[bytes, KVMetadata]]:
        """Read the keys with a prefix now, and return an iterator of their values and metadata."""
        response = self.get_prefix_response(key_prefix, **kwargs)
        return _pairs(response.kvs, response.header)

    def get_range_response(
        self,
        range_start: Text,
        range_end: Text,
        sort_order: str | None = None,
        sort_target: str | None = "key",
        **kwargs: Unpack[UnsortedOptions],
    ) -> pb.RangeResponse:
        """Return the member's whole response for a range. ``range_end`` is not included."""
        if not range_end:  # the member would read only ``range_start``
            raise ValueError(rf'range_end is {range_end!r}; pass b"\0" for all keys from range_start on')
        return self._range(range_start, range_end, sort_order=sort_order, sort_target=sort_target, **kwargs)

    def get_range(
        self, range_start: Text, range_end: Text, **kwargs: Unpack[ReadOptions]
    ) -> Iterator[tuple[bytes, KVMetadata]]:
        """Yield the value and the metadata of each key in a range. The read happens at the first item."""
        response = self.get_range_response(range_start, range_end, **kwargs)
        yield from _pairs(response.kvs, response.header)

    def get_all_response(
        self, sort_order: str | None = None, sort_target: str | None = "key", keys_only: bool = False
    ) -> pb.RangeResponse:
        """Return the member's whole response for all keys."""
        return self._range(b"\0", b"\0", sort_order=sort_order, sort_target=sort_target, keys_only=keys_only)

    def get_all(
        self, *, sort_order: str | None = None, sort_target: str | None = "key", keys_only: bool = False
    ) -> Iterator[tuple[bytes, KVMetadata]]:
        """Yield the value and the metadata of every key. The read happens at the first item."""
        response = self.get_all_response(sort_order, sort_target, keys_only)
        yield from _pairs(response.kvs, response.header)

    # -- writes --------------------------------------------------------------------------------------------

    def put(self, key: Text, value: Text, lease: AnyLease = None, prev_kv: bool = False) -> pb.PutResponse:
        """Set a key. ``lease`` is a lease or its ID. With ``prev_kv``, the response has the former value."""
        response: pb.PutResponse = self._call(
            self.kvstub.Put, self._build_put_request(key, value, lease=lease, prev_kv=prev_kv)
        )
        return response

    def put_if_not_exists(self, key: Text, value: Text, lease: AnyLease = None) -> bool:
        """Create a key. Return False, and change nothing, if it exists."""
        return self.transaction([transactions.Create(key) == 0], [transactions.Put(key, value, lease)], [])[0]

    def replace(self, key: Text, initial_value: Text, new_value: Text) -> bool:
        """Set a key only if it has ``initial_value``, and return whether it had. The key loses its lease."""
        is_unchanged = transactions.Value(key) == initial_value
        return self.transaction([is_unchanged], [transactions.Put(key, new_value)], [])[0]

    @overload
    def delete(self, key: Text, prev_kv: bool = False, return_response: Literal[False] = False) -> bool: ...
    @overload
    def delete(
        self, key: Text, prev_kv: bool = False, *, return_response: Literal[True]
    ) -> pb.DeleteRangeResponse: ...
    @overload
    def delete(self, key: Text, prev_kv: bool = False, return_response: bool = False) -> Any: ...
    def delete(self, key: Text, prev_kv: bool = False, return_response: bool = False) -> Any:
        """Delete a key. Return whether it existed, or with ``return_response`` the whole response."""
        response = self._call(self.kvstub.DeleteRange, self._build_delete_request(key, prev_kv=prev_kv))
        return response if return_response else response.deleted > 0

    def delete_prefix(self, prefix: Text) -> pb.DeleteRangeResponse:
        """Delete the keys with a prefix. An empty one raises ValueError."""
        if not prefix:
            raise ValueError(
                f"the prefix is {prefix!r}; to delete every key, call"
                r' transaction([], [client.transactions.delete(b"\0", range_end=b"\0")])'
            )
        request = self._build_delete_request(prefix, range_end=end_of(prefix))
        response: pb.DeleteRangeResponse = self._call(self.kvstub.DeleteRange, request)
        return response

    def transaction(
        self,
        compare: Iterable[BaseCompare[Any]],
        success: Iterable[Operation] | None = None,
        failure: Iterable[Operation] | None = None,
    ) -> tuple[bool, list[Any]]:
        """Execute ``success`` if all comparisons are true, and otherwise ``failure``, as one atomic step.

        Returns:
            Whether the comparisons were true, and a result for each executed operation. That of a get is a
            list of values with their metadata. The others are ``ResponseOp`` messages.
        """
        response = self._call(self.kvstub.Txn, self._txn_request(transactions.Txn(compare, success, failure)))
        return response.succeeded, [
            [*_pairs(result.response_range.kvs, response.header)]
            if result.HasField("response_range")
            else result
            for result in response.responses
        ]

    def compact(self, revision: int, physical: bool = False) -> None:
        """Remove the history before a revision. With ``physical``, return only when the space is free."""
        refuse_negative("revision", revision)
        self._call(self.kvstub.Compact, pb.CompactionRequest(revision=revision, physical=physical))

    # -- watches -------------------------------------------------------------------------------------------

    def add_watch_callback(
        self, key: Text, callback: Callable[[Any], object], *args: Any, **kwargs: Unpack[WatchOptions]
    ) -> int:
        """Call a function with each ``WatchResponse`` for a key, and return an ID for ``cancel_watch``.

        The watch resumes after a lost connection. If an error ends it, the function gets that exception.
        ``Watcher.add_callback`` describes the options.

        Raises:
            WatchTimedOut: No member has confirmed the watch within the client's timeout.
        """
        self._steer()
        watcher = self.watcher
        if watcher is self._own_watcher:
            watcher.timeout = self.timeout
            watcher._metadata, watcher._credentials = self.metadata, self.call_credentials
        try:
            return watcher.add_callback(key, callback, *args, **kwargs)
        except Exception as error:
            self._raise(error)

    def add_watch_prefix_callback(
        self, key_prefix: Text, callback: Callable[[Any], object], **kwargs: Unpack[PrefixWatchOptions]
    ) -> int:
        """Do the same as ``add_watch_callback`` for the keys with a prefix."""
        return self.add_watch_callback(key_prefix, callback, **_with_end(key_prefix, kwargs))

    def cancel_watch(self, watch_id: int) -> None:
        """End a watch. An unknown ID is ignored."""
        self.watcher.cancel(watch_id)

    def watch_response(
        self, key: Text, **kwargs: Unpack[WatchOptions]
    ) -> tuple[Iterator[WatchResponse], Cancel]:
        """Begin to watch a key. Return an iterator of responses, and a function that ends it."""
        inbox, is_cancelled = Inbox(), False
        watch_id = self.add_watch_callback(key, inbox, **kwargs)

        def cancel() -> None:
            nonlocal is_cancelled
            is_cancelled = True
            inbox(None)
            self.cancel_watch(watch_id)

        def responses() -> Iterator[WatchResponse]:
            while (item := inbox.take()) is not None and not is_cancelled:
                if isinstance(item, Exception):
                    self._raise(item)
                yield item

        iterator = responses()
        # Nothing else reads the inbox, which would grow for ever. A generator that has not begun runs no
        # ``finally`` clause.
        weakref.finalize(iterator, self.watcher.cancel, watch_id).atexit = False
        return iterator, cancel

    def watch(self, key: Text, **kwargs: Unpack[WatchOptions]) -> tuple[Iterator[Event], Cancel]:
        """Begin to watch a key. Return an iterator of events, and a function that ends it."""
        responses, cancel = self.watch_response(key, **kwargs)
        return response_to_event_iterator(responses), cancel

    def watch_prefix_response(
        self, key_prefix: Text, **kwargs: Unpack[PrefixWatchOptions]
    ) -> tuple[Iterator[WatchResponse], Cancel]:
        """Do the same as ``watch_response`` for the keys with a prefix."""
        return self.watch_response(key_prefix, **_with_end(key_prefix, kwargs))

    def watch_prefix(
        self, key_prefix: Text, **kwargs: Unpack[PrefixWatchOptions]
    ) -> tuple[Iterator[Event], Cancel]:
        """Do the same as ``watch`` for the keys with a prefix."""
        return self.watch(key_prefix, **_with_end(key_prefix, kwargs))

    def watch_once_response(
        self, key: Text, timeout: float | None = None, **kwargs: Unpack[WatchOptions]
    ) -> WatchResponse:
        """Return the next response for a key. Raises WatchTimedOut after ``timeout`` seconds without one."""
        inbox = Inbox(timeout)
        watch_id = self.add_watch_callback(key, inbox, **kwargs)
        try:
            item = inbox.take(timeout) or rpc_error(CANCELLED, "the watch was cancelled")
        finally:
            self.cancel_watch(watch_id)
        if isinstance(item, Exception):
            self._raise(item)
        return item

    def watch_once(self, key: Text, timeout: float | None = None, **kwargs: Unpack[WatchOptions]) -> Event:
        """Return the next event of a key. Raises WatchTimedOut after ``timeout`` seconds without one."""
        kwargs["progress_notify"] = False  # such a response has no event
        return self.watch_once_response(key, timeout, **kwargs).events[0]

    def watch_prefix_once_response(
        self, key_prefix: Text, timeout: float | None = None, **kwargs: Unpack[PrefixWatchOptions]
    ) -> WatchResponse:
        """Do the same as ``watch_once_response`` for the keys with a prefix."""
        return self.watch_once_response(key_prefix, timeout, **_with_end(key_prefix, kwargs))

    def watch_prefix_once(
        self, key_prefix: Text, timeout: float | None = None, **kwargs: Unpack[PrefixWatchOptions]
    ) -> Event:
        """Do the same as ``watch_once`` for the keys with a prefix."""
        return self.watch_once(key_prefix, timeout, **_with_end(key_prefix, kwargs))

    # -- leases and locks ----------------------------------------------------------------------------------

    def lease(self, ttl: int, lease_id: int | None = None) -> Lease:
        """Grant a lease for ``ttl`` seconds. It expires unless the program refreshes it."""
        if not ttl or ttl < 0:  # the member would grant its shortest lease, and soon delete the keys
            raise ValueError(f"ttl is {ttl}; pass seconds, as in ttl=60. A key without a lease never expires")
        response = self._call(self.leasestub.LeaseGrant, pb.LeaseGrantRequest(TTL=ttl, ID=lease_id))
        return Lease(response.ID, response.TTL, self)

    def revoke_lease(self, lease_id: int) -> None:
        """End a lease, and delete its keys."""
        self._call(self.leasestub.LeaseRevoke, pb.LeaseRevokeRequest(ID=lease_id))

    def refresh_lease(self, lease_id: int) -> Iterator[pb.LeaseKeepAliveResponse]:
        """Renew a lease now. Return an iterator of one response, whose ``TTL`` is 0 if it has expired."""
        return (response for response in [self._call(self._channel.renew, lease_id)])

    def get_lease_info(self, lease_id: int) -> pb.LeaseTimeToLiveResponse:
        """Return the remaining ``TTL``, the ``grantedTTL`` and the ``keys`` of a lease."""
        request = pb.LeaseTimeToLiveRequest(ID=lease_id, keys=True)
        response: pb.LeaseTimeToLiveResponse = self._call(self.leasestub.LeaseTimeToLive, request)
        return response

    def lock(self, name: Text, ttl: int = 60) -> Lock:
        """Return a lock that is not acquired yet."""
        return Lock(name, ttl, self)

    # -- the cluster ---------------------------------------------------------------------------------------

    def _member(self, found: pb.Member) -> Member:
        return Member(found.ID, found.name, found.peerURLs, found.clientURLs, self)

    @property
    def members(self) -> Iterator[Member]:
        """The cluster's members. The call happens at the first item."""
        response = self._call(self.clusterstub.MemberList, pb.MemberListRequest(), also_raw=True)
        yield from map(self._member, response.members)

    def add_member(self, urls: Sequence[str]) -> Member:
        """Add a member with these peer URLs. It counts for the quorum at once."""
        request = pb.MemberAddRequest(peerURLs=_urls(urls))
        return self._member(self._call(self.clusterstub.MemberAdd, request).member)

    def remove_member(self, member_id: int) -> None:
        """Take a member out of the cluster."""
        self._call(self.clusterstub.MemberRemove, pb.MemberRemoveRequest(ID=member_id))

    def update_member(self, member_id: int, peer_urls: Sequence[str]) -> None:
        """Change the URLs at which the other members reach a member."""
        self._call(
            self.clusterstub.MemberUpdate, pb.MemberUpdateRequest(ID=member_id, peerURLs=_urls(peer_urls))
        )

    def status(self) -> Status:
        """Return the status of the member in use."""
        found = self._call(self.maintenancestub.Status, pb.StatusRequest())
        leader = next((member for member in self.members if member.id == found.leader), None)
        return Status(found.version, found.dbSize, leader, found.raftIndex, found.raftTerm)

    def defragment(self) -> None:
        """Make the member in use return free space to its file system."""
        self._call(self.maintenancestub.Defragment, pb.DefragmentRequest())

    def hash(self) -> int:
        """Return a hash of the database of the member in use."""
        return int(self._call(self.maintenancestub.Hash, pb.HashRequest()).hash)

    def snapshot(self, file_obj: _Writable) -> None:
        """Write a backup to a binary file. The client's timeout applies to the whole transfer."""
        self.get_response(b"\0")  # linearizable, so a member that may lack acknowledged writes fails
        pieces = self._call(self.maintenancestub.Snapshot, pb.SnapshotRequest())
        try:
            for piece in pieces:
                file_obj.write(piece.blob)
        except RpcError as error:
            self._raise(error)
        finally:
            pieces.cancel()

    def _alarm(self, action: pb.AlarmRequest.AlarmAction, member_id: int, kind: str) -> list[Alarm]:
        if kind not in _ALARMS:
            raise ValueError(f"alarm_type is {kind!r}, but must be 'none' or 'no space'")
        request = pb.AlarmRequest(action=action, memberID=member_id, alarm=_ALARMS[kind])
        response = self._call(self.maintenancestub.Alarm, request, also_raw=action == request.GET)
        return [Alarm(alarm.alarm, alarm.memberID) for alarm in response.alarms]

    def create_alarm(self, member_id: int = 0) -> list[Alarm]:
        """Raise the alarm NOSPACE in the name of a member. The cluster then refuses puts."""
        return self._alarm(pb.AlarmRequest.ACTIVATE, member_id, "no space")

    def list_alarms(self, member_id: int = 0, alarm_type: str = "none") -> Iterator[Alarm]:
        """Yield the alarms of a type, or all for ``none``. etcd ignores ``member_id`` here."""
        yield from self._alarm(pb.AlarmRequest.GET, member_id, alarm_type)

    def disarm_alarm(self, member_id: int = 0) -> list[Alarm]:
        """End the alarm NOSPACE of a member, or with 0 those of all members. Return the ended alarms."""
        members = [member_id] if member_id else [one.member_id for one in self.list_alarms(0, "no space")]
        return [
            ended for one in members for ended in self._alarm(pb.AlarmRequest.DEACTIVATE, one, "no space")
        ]


def _with_end(prefix: Text, options: PrefixWatchOptions) -> WatchOptions:
    return {**options, "range_end": end_of(prefix)}


def _urls(urls: Sequence[str]) -> Sequence[str]:
    return [urls] if isinstance(urls, str) else urls


class Etcd3Client(MultiEndpointEtcd3Client):
    """A client of an etcd or Kvorum cluster. Threads may share it, and it reconnects after a fork.

    Args:
        host: A host name or address. With several, as a list or with commas, the client changes to another
            member if one fails. Each may have its own port, or be a URL.
        port: The port of each host that has none.
        ca_cert: The PEM file of the authorities to trust. It switches TLS on.
        cert_key: The PEM file of the client's private key.
        cert_cert: The PEM file of the client's certificate.
        timeout: The longest time for a call, in seconds. None is no limit, but a call fails at once if no
            member accepts a connection.
        user: The name to log in with. The client gets a new token whenever it needs one.
        password: The user's password.
        grpc_options: Options of grpcio. Those for message sizes, keepalive and the server's name apply.
    """

    def __init__(
        self,
        host: Hosts = "localhost",
        port: int | str = 2379,
        ca_cert: File | None = None,
        cert_key: File | None = None,
        cert_cert: File | None = None,
        timeout: float | None = None,
        user: str | None = None,
        password: str | None = None,
        grpc_options: GrpcOptions | None = None,
    ) -> None:
        host, user, password = hidden_urls(host), hidden_user(user), hidden(password)
        ca_cert, cert_key, cert_cert = map(hidden_pem, (ca_cert, cert_key, cert_cert))
        secure = ca_cert is not None or any(address.secured for address in addresses_of(host, port, False))
        self.uses_secure_channel = secure
        if secure and (cert_key is None) != (cert_cert is None):
            raise ValueError("a client certificate needs both cert_cert and cert_key")
        if not secure and (cert_key or cert_cert):
            raise ValueError(
                "without ca_cert the client would use neither TLS nor its certificate; pass"
                ' ca_cert="ca.pem", or host="https://HOST" to trust the authorities of this machine'
            )
        creds = self.get_secure_creds(ca_cert, cert_key, cert_cert) if secure else None
        super().__init__([Endpoint(host, port, secure, creds, opts=grpc_options)], timeout, user, password)


def client(
    host: Hosts = "localhost",
    port: int | str = 2379,
    ca_cert: File | None = None,
    cert_key: File | None = None,
    cert_cert: File | None = None,
    timeout: float | None = None,
    user: str | None = None,
    password: str | None = None,
    grpc_options: GrpcOptions | None = None,
) -> Etcd3Client:
    """Return an ``Etcd3Client``, which describes the arguments."""
    host, user, password = hidden_urls(host), hidden_user(user), hidden(password)
    ca_cert, cert_key, cert_cert = map(hidden_pem, (ca_cert, cert_key, cert_cert))
    return Etcd3Client(host, port, ca_cert, cert_key, cert_cert, timeout, user, password, grpc_options)
