"""``make-mirror``: copy keys to another cluster, and then every change, until the command is interrupted.

Unlike etcdctl, the command survives when either cluster is away for a while. Repeating a write to the
destination is harmless, because the writes are in the order of the source's revisions. Source of behaviour:
etcdctl ``command/make_mirror_command.go``, ``client/v3/mirror``.
"""

import dataclasses
import math
import os
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeVar, final

from kvorum.base.key_range import prefix_end
from kvorum.client.transport.ends import is_from_learner, is_unavailable
from kvorum.config.flags import BOOL, INT, STRING, UINT, Flag
from kvorum.errors import ERR_COMPACTED
from kvorum.proto import kv_pb2 as mvccpb
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.ctl.client import Client
from kvorum.tools.ctl.commands.keys import Params, Words, key_pages
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.session import Session
from kvorum.tools.ctl.settings import login

Q = TypeVar("Q")
R = TypeVar("R")

MOST_OPERATIONS: Final = 128
"""The default of ``--max-txn-ops`` of members."""
_TRANSACTION_BYTES: Final = 1 << 20
"""Members accept requests of 1.5 MiB."""
_REPORT_SECONDS: Final = 30.0
_RETRY_SECONDS: Final = 0.2


def mirror_options() -> list[Flag]:
    """Return the flags of ``make-mirror``."""
    return [
        Flag("prefix", STRING, "", "copy only keys with this prefix"),
        Flag("rev", INT, "0", "copy only the changes from this revision on"),
        Flag(
            "max-txn-ops",
            UINT,
            str(MOST_OPERATIONS),
            "maximum operations in one transaction at the destination",
        ),
        Flag("dest-prefix", STRING, "", "put this in place of --prefix at the destination"),
        Flag("no-dest-prefix", BOOL, "false", "remove --prefix at the destination"),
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
    user, password = login(params["dest_user"], params["dest_password"], "Destination Password: ")
    settings = dataclasses.replace(
        session.settings,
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
        copy = Copy(session, client, prefix, new_prefix, params["max_txn_ops"])
        ended = threading.Event()
        threading.Thread(target=copy.report, args=(ended,), daemon=True).start()
        try:
            copy.changes(params["rev"] if params["rev"] > 1 else copy.present_keys() + 1)
        finally:
            ended.set()


@final
class Copy:
    """Reads from the session's cluster and writes to ``destination``, with another prefix.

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

    def report(self, ended: threading.Event) -> None:
        """Print the number of copied changes from time to time, until the command ends."""
        while not ended.wait(_REPORT_SECONDS):
            self._session.printer.line(str(self.copied))
            self._session.streams.flush()

    def present_keys(self) -> int:
        """Copy all keys as they are at one revision, and return the revision."""
        revision = 0
        with ProgressLine("Copying keys") as progress:
            for page in key_pages(
                lambda request: self._patiently(self._session.range, request), self._prefix
            ):
                revision = revision or page.header.revision
                progress.total = progress.total or page.count
                pairs = (mvccpb.KeyValue(key=pair.key, value=pair.value) for pair in page.kvs)
                self.copy([mvccpb.Event(kv=pair) for pair in pairs])
                progress.add(len(page.kvs))
        return revision

    def changes(self, revision: int) -> None:
        """Copy all changes from a revision on."""
        key, range_end = self._prefix or b"\0", prefix_end(self._prefix) or b"\0"
        request = pb.WatchCreateRequest(key=key, range_end=range_end, start_revision=revision)
        source, reason = self._session.client, ""
        for response in source.responses(source.watch(request)):
            if response.compact_revision:
                raise CtlError(EXIT_ERROR, ERR_COMPACTED.message)
            self.copy(response.events)
            reason = response.cancel_reason and f" ({response.cancel_reason})"
        raise CtlError(EXIT_ERROR, f"the watch was cancelled by the server{reason}")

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

    def _operation(self, event: mvccpb.Event) -> pb.RequestOp:
        key = self._new_prefix + event.kv.key.removeprefix(self._prefix)
        if event.type == mvccpb.Event.PUT:
            return pb.RequestOp(request_put=pb.PutRequest(key=key, value=event.kv.value))
        return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key))

    def _write(self, operations: list[pb.RequestOp]) -> None:
        request = pb.TxnRequest(success=operations)
        self._patiently(partial(self._destination.call, "KV/Txn", response=pb.TxnResponse), request)
        self.copied += len(operations)

    def _patiently(self, call: Callable[[Q], R], request: Q) -> R:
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
