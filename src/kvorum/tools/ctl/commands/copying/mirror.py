"""``make-mirror``: copy keys to another cluster, and then every change, until the command is interrupted.

Unlike etcdctl, the command survives when either cluster is away for a while. Repeating a write to the
destination is harmless, because the writes are in the order of the source's revisions.

The mirror stores nothing of its own. So a new run cannot tell a key that the source has deleted meanwhile
from one that others have written to the destination, and the user must decide.

Source of behaviour: etcdctl ``command/make_mirror_command.go``, ``client/v3/mirror``.
"""

import math
import os
import secrets
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, final

from kvorum.base.golang import MAX_INT64, quote
from kvorum.base.key_range import prefix_end
from kvorum.client.transport.ends import is_from_learner, is_unavailable
from kvorum.config.flags import BOOL, INT, STRING, UINT, Flag
from kvorum.errors import (
    ERR_COMPACTED,
    ERR_LEASE_NOT_FOUND,
    ERR_TOO_MANY_OPS,
    OUT_OF_RANGE,
    PERMISSION_DENIED,
    UNIMPLEMENTED,
)
from kvorum.proto import kv_pb2 as mvccpb
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.ctl.client import Client
from kvorum.tools.ctl.commands.keys import Params, Words, key_pages
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.session import Session
lazy from kvorum.diagnosis import inspect, limits, other_data

MOST_OPERATIONS: Final = 128
"""The default of ``--max-txn-ops`` of members."""
_TRANSACTION_BYTES: Final = 1 << 20
"""Members accept requests of 1.5 MiB."""
_REPORT_SECONDS: Final = 30.0
_RETRY_SECONDS: Final = 0.2
_IDLE_SECONDS: Final = 5.0
"""How often a mirror without changes checks its destination."""
_CHECK_SECONDS: Final = 1.0
"""How often a busy one does. A restore takes longer."""
_CHECKED_KEYS: Final = 4
_PROOF_SECONDS: Final = 60
"""The TTL of the lease that shows whether both clusters are one."""
_COPY_AGAIN: Final = "to make the destination equal again, restart with --extra-keys=delete and without --rev"
WITHOUT_V2: Final = Flag("without-v2", BOOL, "false", "copy all v3 keys although v2 keys are left out")

MIRROR_FLAGS: Final = [
    Flag("prefix", STRING, "", "copy only keys with this prefix"),
    Flag("rev", INT, "0", "copy only the changes from this revision on"),
    Flag(
        "max-txn-ops", UINT, str(MOST_OPERATIONS), "maximum operations in one transaction at the destination"
    ),
    Flag("dest-prefix", STRING, "", "put this in place of --prefix at the destination"),
    Flag("no-dest-prefix", BOOL, "false", "remove --prefix at the destination"),
    Flag("extra-keys", STRING, "", "what to do with keys that only the destination has: delete, keep"),
    WITHOUT_V2,
    Flag("dest-cert", STRING, "", "certificate of this client for the destination"),
    Flag("dest-key", STRING, "", "private key for --dest-cert"),
    Flag("dest-cacert", STRING, "", "trusted CAs for the destination"),
    Flag("dest-insecure-transport", BOOL, "true", "connect to the destination without TLS"),
    Flag("dest-user", STRING, "", "name[:password] at the destination"),
    Flag("dest-password", STRING, "", "password of --dest-user"),
]


def run_mirror(session: Session, words: Words, params: Params) -> None:
    """Copy the keys, then follow the changes. Print the number of copied changes every 30 seconds."""
    if len(words) != 1:
        raise CtlError(EXIT_BAD_ARGUMENTS, "make-mirror takes one destination argument")
    if params["no_dest_prefix"] and params["dest_prefix"]:
        problem = "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one"
        raise CtlError(EXIT_BAD_ARGUMENTS, problem)
    if params["extra_keys"] not in ("", "delete", "keep"):
        raise CtlError(EXIT_BAD_ARGUMENTS, "--extra-keys takes delete or keep")
    if params["extra_keys"] == "delete" and params["rev"] > 1:
        raise CtlError(EXIT_BAD_ARGUMENTS, "--extra-keys=delete needs a full copy: leave out --rev")
    if params["extra_keys"] == "delete" and "prefix" in session.given and not params["prefix"]:
        problem = "--prefix is empty, so --extra-keys=delete would apply to all keys"
        raise CtlError(EXIT_BAD_ARGUMENTS, f"{problem}; to ask for that, leave out --prefix")
    login = session.streams.passwords.login
    user, password = login(params["dest_user"], params["dest_password"], "Destination Password: ")
    settings = session.settings._replace(
        endpoints=(os.fsdecode(words[0]),),
        cert=params["dest_cert"],
        key=params["dest_key"],
        cacert=params["dest_cacert"],
        insecure_transport=params["dest_insecure_transport"],
        insecure_skip_tls_verify=False,
        user=user,
        password=password,
        auth_jwt_token="",
        server_name="",
    )
    prefix = os.fsencode(params["prefix"])
    new_prefix = b"" if params["no_dest_prefix"] else os.fsencode(params["dest_prefix"]) or prefix
    with Client(settings) as client:
        mirror = _Mirror(session, client, prefix, new_prefix, params)
        ended = threading.Event()
        threading.Thread(target=mirror.report, args=(ended,), daemon=True).start()
        try:
            mirror.run(params["rev"], without_v2=params["without_v2"])
        except CallError as error:
            if error.status == OUT_OF_RANGE:  # the source was compacted or restored
                error.message += f"; {_COPY_AGAIN}"
            elif error.details == ERR_TOO_MANY_OPS.message:
                error.message += "; set --max-txn-ops to the limit of the destination"
            raise
        finally:
            ended.set()


def refuse_v2_keys(client: Client) -> None:
    """Raise CtlError if a copy of all keys would lack v2 keys. Only members of Kvorum report them."""
    if count := count_v2_keys(client):
        problem = f"the cluster has v2 keys ({count}), which only a backup can copy"
        raise CtlError(EXIT_ERROR, f"{problem}; add --without-v2 to leave them out")


def count_v2_keys(client: Client) -> int:
    """Return the number of v2 keys that a member of Kvorum reports, or 0 for etcd. Raises CallError."""
    try:
        vitals = client.run(inspect.vitals(client.for_recipes(), None, limits.SIZES_SECONDS))
    except CallError as error:
        if error.status == UNIMPLEMENTED:
            return 0
        raise
    return sum(one.records for one in vitals.other_data if one.kind == other_data.V2_KEYS)


def _revoke(client: Client, lease_id: int) -> bool:
    """Revoke a lease, and return whether the cluster had it. Raises CallError."""
    try:
        client.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease_id), pb.LeaseRevokeResponse)
    except CallError as error:
        if ERR_LEASE_NOT_FOUND.message not in error.details:
            raise
        return False
    return True


class Copy:
    """Writes events to ``destination``, with another prefix.

    A call to a cluster that is unavailable is retried for ``patience_seconds``.
    """

    def __init__(
        self,
        session: Session,
        destination: Client,
        prefix: bytes,
        new_prefix: bytes,
        most_operations: int,
        patience_seconds: float = math.inf,
    ) -> None:
        self._patience_seconds: Final = patience_seconds
        self._session: Final = session
        self._destination: Final = destination
        self._prefix: Final = prefix
        self._new_prefix: Final = new_prefix
        self._most_operations: Final = most_operations
        self.copied = 0
        """Number of written changes."""

    def copy(self, events: Sequence[mvccpb.Event]) -> None:
        """Write events to the destination. Each revision is a transaction, a large one several."""
        operations: list[pb.RequestOp] = []
        revision = size = 0
        for event in events:
            size += event.ByteSize()
            full = len(operations) >= self._most_operations or size > _TRANSACTION_BYTES
            if operations and (full or event.kv.mod_revision != revision):
                self._write(operations)
                operations, size = [], event.ByteSize()
            operations.append(self._operation(event))
            revision = event.kv.mod_revision
        if operations:
            self._write(operations)

    def _renamed(self, key: bytes) -> bytes:
        if not (renamed := self._new_prefix + key.removeprefix(self._prefix)):
            raise CtlError(EXIT_ERROR, f"the key {quote(key)} would be empty at the destination")
        return renamed

    def _operation(self, event: mvccpb.Event) -> pb.RequestOp:
        key = self._renamed(event.kv.key)
        if event.type == mvccpb.Event.PUT:
            return pb.RequestOp(request_put=pb.PutRequest(key=key, value=event.kv.value))
        return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key))

    def _write(self, operations: list[pb.RequestOp]) -> None:
        self._patiently(self._send, operations)
        self.copied += len(operations)

    def _send(self, operations: list[pb.RequestOp]) -> pb.TxnResponse:
        return self._destination.call("KV/Txn", pb.TxnRequest(success=operations), pb.TxnResponse)

    def _patiently[Q, R](self, call: Callable[[Q], R], request: Q) -> R:
        """Make a call that can be repeated. While the cluster is away, try again."""
        told, deadline = False, time.monotonic() + self._patience_seconds
        while True:
            try:
                return call(request)
            except CallError as error:
                is_away = is_unavailable(error.status, error.details) and not is_from_learner(error.details)
                if not is_away or time.monotonic() > deadline:
                    raise
                if not told:
                    self._session.streams.error(f"trying again: {error.message}\n")
                told = True
            time.sleep(_RETRY_SECONDS)


@final
class _Mirror(Copy):
    """Keeps the destination equal to the session's cluster, or raises CtlError."""

    def __init__(
        self, session: Session, destination: Client, prefix: bytes, new_prefix: bytes, params: Params
    ) -> None:
        super().__init__(session, destination, prefix, new_prefix, params["max_txn_ops"])
        self._extra_keys: Final[str] = params["extra_keys"]
        self._read_source: Final = partial(self._patiently, session.range)
        self._written: dict[bytes, tuple[int, bool]] = {}
        """The last written keys, each with its revision at the destination, and whether it must exist."""
        self._checked_at = 0.0

    def report(self, ended: threading.Event) -> None:
        """Print the number of copied changes from time to time, until the command ends."""
        while not ended.wait(_REPORT_SECONDS):
            self._session.printer.line(str(self.copied))
            self._session.streams.flush()

    def run(self, first_revision: int, *, without_v2: bool) -> None:
        """Copy the present keys unless a revision is given, and then all changes."""
        source = self._read_source(pb.RangeRequest(key=self._prefix or b"\0", count_only=True)).header
        overlaps = self._prefix.startswith(self._new_prefix) or self._new_prefix.startswith(self._prefix)
        if overlaps and self._patiently(self._is_one_cluster, source.cluster_id):
            raise CtlError(
                EXIT_ERROR,
                "the source and the destination are the same cluster, so the mirror would copy its own writes"
                " without end; check --endpoints, or choose a --dest-prefix that does not overlap --prefix;"
                " no keys were written",
            )
        if first_revision > source.revision + 1:
            problem = f"the source has only reached revision {source.revision}, as after a restore"
            raise CtlError(EXIT_ERROR, f"{problem}; {_COPY_AGAIN}")
        if first_revision <= 1:
            if not self._prefix and not without_v2:
                self._patiently(refuse_v2_keys, self._session.client)
            if self._extra_keys != "keep":
                self._remove_extra_keys(source)
            self._copy_keys(source.revision)
            first_revision = source.revision + 1
        self._follow(first_revision)

    def _is_one_cluster(self, source_id: int) -> bool:
        """Return whether the source can revoke a lease that the destination has just granted.

        Separate clusters can have the same IDs, and one cluster has many addresses. A lease without keys
        changes no revision, and its revocation goes through the log, so a member that lags cannot miss it.
        """
        while True:
            request = pb.LeaseGrantRequest(ID=1 + secrets.randbelow(MAX_INT64), TTL=_PROOF_SECONDS)
            granted = self._destination.call("Lease/LeaseGrant", request, pb.LeaseGrantResponse)
            if granted.header.cluster_id == source_id and _revoke(self._session.client, request.ID):
                return True
            if _revoke(self._destination, request.ID):  # otherwise it has expired, and proves nothing
                return False

    def _remove_extra_keys(self, source: pb.ResponseHeader) -> None:
        """Delete the keys that only the destination has, if the user has asked for that."""
        extra: set[bytes] = set()
        read = partial(self._patiently, self._read_destination)
        for page in key_pages(read, self._new_prefix, keys_only=True):
            extra.update(pair.key for pair in page.kvs)
        if not (count := len(extra)):
            return
        for page in key_pages(self._read_source, self._prefix, source.revision, keys_only=True):
            extra.difference_update(self._renamed(pair.key) for pair in page.kvs)
        if extra and not self._extra_keys:
            raise CtlError(
                EXIT_ERROR,
                f"the destination has keys that the source lacks or has deleted ({len(extra)}, such as"
                f" {quote(min(extra))}); add --extra-keys=delete or --extra-keys=keep; no keys were written",
            )
        if 2 * len(extra) > count:
            raise CtlError(
                EXIT_ERROR,
                f"the source lacks {len(extra)} of the destination's {count} keys, which may be the only"
                " copy; check the source and --prefix, or delete the copy by running `del --prefix` with the"
                " destination's endpoint; no keys were written",
            )
        names = (self._prefix + key.removeprefix(self._new_prefix) for key in sorted(extra))
        self.copy([mvccpb.Event(type=mvccpb.Event.DELETE, kv=mvccpb.KeyValue(key=key)) for key in names])

    def _copy_keys(self, revision: int) -> None:
        with ProgressLine("Copying keys") as progress:
            for page in key_pages(self._read_source, self._prefix, revision):
                progress.total = progress.total or page.count
                pairs = (mvccpb.KeyValue(key=pair.key, value=pair.value) for pair in page.kvs)
                self.copy([mvccpb.Event(kv=pair) for pair in pairs])
                progress.add(len(page.kvs))

    def _follow(self, revision: int) -> None:
        key, range_end = self._prefix or b"\0", prefix_end(self._prefix) or b"\0"
        source = self._session.client
        watch = source.watch(pb.WatchCreateRequest(key=key, range_end=range_end, start_revision=revision))
        for response in source.responses(watch, _IDLE_SECONDS):
            if response.compact_revision:
                raise CallError(ERR_COMPACTED.code, ERR_COMPACTED.message)
            if not response.events and not response.canceled:
                self._patiently(self._check_destination, ())
            self.copy(response.events)
        reason = response.cancel_reason and f" ({response.cancel_reason})"
        raise CtlError(EXIT_ERROR, f"the watch was cancelled by the server{reason}")

    def _send(self, operations: list[pb.RequestOp]) -> pb.TxnResponse:
        self._check_destination(operations)
        response = super()._send(operations)
        for operation in operations[-_CHECKED_KEYS:]:
            key = operation.request_put.key or operation.request_delete_range.key
            self._written.pop(key, None)
            self._written[key] = response.header.revision, operation.HasField("request_put")
        self._written = dict([*self._written.items()][-_CHECKED_KEYS:])
        return response

    def _check_destination(self, following: Sequence[pb.RequestOp]) -> None:
        """Raise CtlError if the last writes are gone. An earlier attempt may have run ``following``."""
        for operation in following:
            if (key := operation.request_delete_range.key) in self._written:
                self._written[key] = self._written[key][0], False
        if self._extra_keys == "keep" or time.monotonic() < self._checked_at + _CHECK_SECONDS:
            return
        for key, (revision, must_exist) in self._written.items():
            found = self._read_destination(pb.RangeRequest(key=key, keys_only=True))
            is_old = found.kvs[0].mod_revision < revision if found.kvs else must_exist
            if is_old or found.header.revision < revision:
                problem = f"the destination has lost the last change of {quote(key)}, as after a restore"
                raise CtlError(EXIT_ERROR, f"{problem}; {_COPY_AGAIN}")
        self._checked_at = time.monotonic()

    def _read_destination(self, request: pb.RangeRequest) -> pb.RangeResponse:
        try:
            return self._destination.call("KV/Range", request, pb.RangeResponse)
        except CallError as error:
            if error.status == PERMISSION_DENIED:
                error.message += "; the mirror reads its destination, unless --extra-keys=keep is given"
            raise
