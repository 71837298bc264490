"""The output of commands in etcdctl's five formats.

``simple`` is for people and shell scripts, ``fields`` prints names and values, ``json`` and ``protobuf``
print the whole response, ``table`` prints lists. A format that does not support a response ends the command
with etcdctl's "not supported". Printers write bytes, because keys and values need not be text. Source of
behaviour: etcdctl ``command/printer*.go``.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple, final

from google.protobuf.message import Message

from kvorum.base.golang import human_bytes, quote
from kvorum.proto import kv_pb2 as mvccpb
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.cli.errors import EXIT_BAD_FEATURE, CtlError
from kvorum.tools.cli.text_table import render
from kvorum.tools.ctl import response_format
from kvorum.tools.ctl.response_format import enum_name, to_plain
from kvorum.tools.ctl.streams import StandardStreams
lazy from kvorum.base.go_json import json_text


class Health(NamedTuple):
    """The health of one endpoint. ``took`` is a duration as text."""

    endpoint: str
    healthy: bool
    took: str
    error: str = ""


type Rows = Sequence[Sequence[str]]
type Statuses = Sequence[tuple[str, pb.StatusResponse]]
type Hashes = Sequence[tuple[str, pb.HashKVResponse]]


class Printer:
    """The base class: refuses every response that the format does not support."""

    format: str = ""

    def __init__(self, writer: StandardStreams, *, hexadecimal: bool) -> None:
        self.writer: Final = writer
        self.hexadecimal: Final = hexadecimal
        self.value_only = False

    def line(self, text: str = "") -> None:
        self.writer.out(text.encode("utf-8", "surrogateescape") + b"\n")

    def answer(self, response: Message) -> None:
        raise self.unsupported()

    def events(self, response: pb.WatchResponse) -> None:
        raise self.unsupported()

    def members(self, response: pb.MemberListResponse) -> None:
        header = ("ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner")
        self._table(header, _member_rows(response))

    def health(self, healths: Sequence[Health]) -> None:
        self._table(_HEALTH_HEADER, _health_rows(healths))

    def statuses(self, statuses: Statuses) -> None:
        self._table(_STATUS_HEADER, _status_rows(statuses))

    def hashes(self, hashes: Hashes) -> None:
        rows = [[endpoint, str(answer.hash), str(answer.hash_revision)] for endpoint, answer in hashes]
        self._table(("endpoint", "hash", "hash_revision"), rows)

    def _table(self, header: Sequence[str], rows: Rows) -> None:
        raise self.unsupported()

    def unsupported(self) -> CtlError:
        """Return the error for output that this format lacks."""
        return CtlError(EXIT_BAD_FEATURE, f"{self.format} not supported as output format")


class SimplePrinter(Printer):
    """Prints keys and values on separate lines."""

    format = "simple"

    def answer(self, response: Message) -> None:
        if isinstance(response, pb.RangeResponse):
            self._pairs(response.kvs)
        elif isinstance(response, pb.PutResponse):
            self.line("OK")
            self._pairs([response.prev_kv] if response.HasField("prev_kv") else [])
        elif isinstance(response, pb.DeleteRangeResponse):
            self.line(str(response.deleted))
            self._pairs(response.prev_kvs)
        elif isinstance(response, pb.TxnResponse):
            self.line("SUCCESS" if response.succeeded else "FAILURE")
            for part in operations(response):
                self.line()
                self.answer(part)
        else:
            for line in response_format.simple_lines(response):
                self.line(line)

    def events(self, response: pb.WatchResponse) -> None:
        for event in response.events:
            self.line(enum_name(mvccpb.Event.EventType, event.type))
            self._pairs([event.prev_kv] if event.HasField("prev_kv") else [])
            self._pairs([event.kv])

    def _pairs(self, pairs: Sequence[mvccpb.KeyValue]) -> None:
        form = _hexadecimal if self.hexadecimal else bytes
        for pair in pairs:
            if not self.value_only:
                self.writer.out(form(pair.key) + b"\n")
            self.writer.out(form(pair.value) + b"\n")

    def health(self, healths: Sequence[Health]) -> None:
        """Print one line for each endpoint, unhealthy ones on stderr."""
        for item in healths:
            if item.error:
                self.writer.error(f"{item.endpoint} is unhealthy: failed to commit proposal: {item.error}\n")
            else:
                self.line(f"{item.endpoint} is healthy: successfully committed proposal: took = {item.took}")

    def _table(self, header: Sequence[str], rows: Rows) -> None:
        for row in rows:
            self.line(", ".join(row))


@final
class FieldsPrinter(Printer):
    """Prints name and value of each field on a separate line."""

    format = "fields"

    def field(self, name: str, value: object) -> None:
        """Print a field. Text and bytes are quoted."""
        if isinstance(value, bool):
            text = _true(value)
        else:
            text = quote(value) if isinstance(value, (str, bytes)) else str(value)
        self.raw(name, text)

    def raw(self, name: str, text: str) -> None:
        """Print a field whose text is not quoted."""
        self.line(f'"{name}" : {text}')

    def id(self, name: str, number: int) -> None:
        """Print the ID of a member or a cluster, with ``--hex`` in hexadecimal."""
        self.raw(name, f"{number:x}" if self.hexadecimal else str(number))

    def answer(self, response: Message) -> None:
        if isinstance(response, response_format.WITHOUT_FIELDS):
            raise self.unsupported()
        header = getattr(response, "header", None)
        if isinstance(header, pb.ResponseHeader):
            self._header(header)
        if isinstance(response, pb.RangeResponse):
            for pair in response.kvs:
                self._pair("", pair)
            self.field("More", response.more)
            self.field("Count", response.count)
        elif isinstance(response, pb.PutResponse) and response.HasField("prev_kv"):
            self._pair("Prev", response.prev_kv)
        elif isinstance(response, pb.DeleteRangeResponse):
            self.field("Deleted", response.deleted)
            for pair in response.prev_kvs:
                self._pair("Prev", pair)
        elif isinstance(response, pb.TxnResponse):
            self.field("Succeeded", response.succeeded)
            for part in operations(response):
                self.answer(part)
        else:
            for name, value in response_format.fields(response, hexadecimal=self.hexadecimal):
                self.line(f'"{name}" : {value}'.rstrip(" ") if name else "")

    def events(self, response: pb.WatchResponse) -> None:
        self._header(response.header)
        for event in response.events:
            self.line(f'"Type" : {enum_name(mvccpb.Event.EventType, event.type)}')
            if event.HasField("prev_kv"):
                self._pair("Prev", event.prev_kv)
            self._pair("", event.kv)

    def _header(self, header: pb.ResponseHeader) -> None:
        self.id("ClusterID", header.cluster_id)
        self.id("MemberID", header.member_id)
        if header.revision:
            self.field("Revision", header.revision)
        self.field("RaftTerm", header.raft_term)

    def _pair(self, prefix: str, pair: mvccpb.KeyValue) -> None:
        self.field(f"{prefix}Key", pair.key)
        self.field(f"{prefix}CreateRevision", pair.create_revision)
        self.field(f"{prefix}ModRevision", pair.mod_revision)
        self.field(f"{prefix}Version", pair.version)
        self.field(f"{prefix}Value", pair.value)
        lease = response_format.lease_id(pair.lease) if self.hexadecimal else str(pair.lease)
        self.raw(f"{prefix}Lease", lease)

    def members(self, response: pb.MemberListResponse) -> None:
        self._header(response.header)
        for member in response.members:
            self.id("ID", member.ID)
            self.field("Name", member.name)
            for url in member.peerURLs:
                self.field("PeerURL", url)
            for url in member.clientURLs:
                self.field("ClientURL", url)
            self.field("IsLearner", member.isLearner)
            self.line()

    def health(self, healths: Sequence[Health]) -> None:
        for item in healths:
            self.field("Endpoint", item.endpoint)
            self.field("Health", item.healthy)
            self.raw("Took", item.took)
            self.raw("Error", item.error)
            self.line()

    def statuses(self, statuses: Statuses) -> None:
        for endpoint, status in statuses:
            self._header(status.header)
            self.field("Version", status.version)
            self.field("StorageVersion", status.storageVersion)
            self.field("DBSize", status.dbSize)
            self.field("DBSizeInUse", status.dbSizeInUse)
            self.field("DBSizeQuota", status.dbSizeQuota)
            self.field("Leader", status.leader)
            self.field("IsLearner", status.isLearner)
            self.field("RaftIndex", status.raftIndex)
            self.field("RaftAppliedIndex", status.raftAppliedIndex)
            self.raw("Errors", f"[{' '.join(status.errors)}]")
            self.field("Endpoint", endpoint)
            self.field("DowngradeTargetVersion", status.downgradeInfo.targetVersion)
            self.field("DowngradeEnabled", status.downgradeInfo.enabled)
            self.line()

    def hashes(self, hashes: Hashes) -> None:
        for endpoint, answer in hashes:
            self._header(answer.header)
            self.field("Endpoint", endpoint)
            self.field("Hash", answer.hash)
            self.field("HashRevision", answer.hash_revision)
            self.line()


@final
class JsonPrinter(Printer):
    """Prints responses as Go's JSON."""

    format = "json"

    def answer(self, response: Message) -> None:
        """Print any response. With ``--hex``, responses about members have IDs in hexadecimal."""
        if self.hexadecimal and isinstance(response, response_format.OF_MEMBERS):
            self._json(response_format.with_hexadecimal_ids(response))
        else:
            self._json(response_format.plain(response))

    def members(self, response: pb.MemberListResponse) -> None:
        self.answer(response)

    def events(self, response: pb.WatchResponse) -> None:
        """Print a watch response, as Go's client represents it."""
        self._json(response_format.plain_events(response))

    def health(self, healths: Sequence[Health]) -> None:
        form = [
            {"endpoint": item.endpoint, "health": item.healthy, "took": item.took}
            | ({"error": item.error} if item.error else {})
            for item in healths
        ]
        self._json(form)

    def statuses(self, statuses: Statuses) -> None:
        self._json([{"Endpoint": name, "Status": to_plain(status)} for name, status in statuses])

    def hashes(self, hashes: Hashes) -> None:
        self._json([{"Endpoint": name, "HashKV": to_plain(answer)} for name, answer in hashes])

    def _json(self, value: object) -> None:
        self.line(json_text(None if value == [] else value))  # Go prints an empty list as null


@final
class ProtobufPrinter(Printer):
    """Prints the bytes of responses."""

    format = "protobuf"

    def answer(self, response: Message) -> None:
        """Print any response. For responses about leases, Go's client keeps only the header."""
        if isinstance(response, response_format.HEADER_ONLY):
            response = response.header
        self.writer.out(response.SerializeToString())

    def members(self, response: pb.MemberListResponse) -> None:
        self.answer(response)

    def events(self, response: pb.WatchResponse) -> None:
        self.answer(pb.WatchResponse(header=response.header, events=response.events))


@final
class TablePrinter(Printer):
    """Prints lists as tables, and supports nothing else."""

    format = "table"

    def _table(self, header: Sequence[str], rows: Rows) -> None:
        self.writer.out(render(header, rows).encode())


@final
class TerminalPrinter(SimplePrinter):
    """Prints lists as tables if the terminal is wide enough, and all else like `SimplePrinter`."""

    def health(self, healths: Sequence[Health]) -> None:
        if not self._print_if_fitting(_HEALTH_HEADER, _health_rows(healths)):
            super().health(healths)

    def _table(self, header: Sequence[str], rows: Rows) -> None:
        if not self._print_if_fitting(header, rows):
            super()._table(header, rows)

    def _print_if_fitting(self, header: Sequence[str], rows: Rows) -> bool:
        """Print a table if its lines are short enough, and return whether they are."""
        text = render(header, rows)
        if max(map(len, text.splitlines())) > self.writer.columns():
            return False
        self.writer.out(text.encode())
        return True


_PRINTERS: Final[dict[str, type[Printer]]] = {
    printer.format: printer
    for printer in (SimplePrinter, FieldsPrinter, JsonPrinter, ProtobufPrinter, TablePrinter)
}


def printer_of(name: str, writer: StandardStreams, *, hexadecimal: bool) -> Printer:
    """Return the printer for ``--write-out``. Raises CtlError for an unknown format."""
    printer = _PRINTERS.get(name)
    if printer is None:
        raise CtlError(EXIT_BAD_FEATURE, "unsupported output format")
    return printer(writer, hexadecimal=hexadecimal)


def operations(response: pb.TxnResponse) -> list[Message]:
    """Return the responses to a transaction's operations."""
    return [getattr(item, which) for item in response.responses if (which := item.WhichOneof("response"))]


_HEALTH_HEADER: Final = ("endpoint", "health", "took", "error")
_STATUS_HEADER: Final = (
    "endpoint",
    "ID",
    "version",
    "storage version",
    "db size",
    "in use",
    "percentage not in use",
    "quota",
    "is leader",
    "is learner",
    "raft term",
    "raft index",
    "raft applied index",
    "errors",
    "downgrade target version",
    "downgrade enabled",
)


def _hexadecimal(data: bytes) -> bytes:
    return "".join(f"\\x{byte:02x}" for byte in data).encode()


def _true(value: bool) -> str:
    return "true" if value else "false"


def _member_rows(response: pb.MemberListResponse) -> list[list[str]]:
    return [
        [
            f"{member.ID:x}",
            "started" if member.name else "unstarted",
            member.name,
            ",".join(member.peerURLs),
            ",".join(member.clientURLs),
            _true(member.isLearner),
        ]
        for member in response.members
    ]


def _status_rows(statuses: Statuses) -> list[list[str]]:
    return [
        [
            endpoint,
            f"{status.header.member_id:x}",
            status.version,
            status.storageVersion,
            human_bytes(status.dbSize),
            human_bytes(status.dbSizeInUse),
            f"{100 - status.dbSizeInUse * 100 // max(1, status.dbSize)}%",
            human_bytes(status.dbSizeQuota),
            _true(status.leader == status.header.member_id),
            _true(status.isLearner),
            str(status.raftTerm),
            str(status.raftIndex),
            str(status.raftAppliedIndex),
            ", ".join(status.errors),
            status.downgradeInfo.targetVersion,
            _true(status.downgradeInfo.enabled),
        ]
        for endpoint, status in statuses
    ]


def _health_rows(healths: Sequence[Health]) -> list[list[str]]:
    return [[item.endpoint, _true(item.healthy), item.took, item.error] for item in healths]
