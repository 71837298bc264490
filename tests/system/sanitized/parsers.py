"""The compiled parsers, each as a function of bytes, with valid inputs from which the mutations start."""

import gzip
import io
import json
from contextlib import closing
from functools import partial
from tempfile import TemporaryFile

from google.protobuf import json_format
from hpack import Encoder

from kvorum.base.steps import finish
from kvorum.cluster.peer import codec as peer
from kvorum.features.gateway import from_json, to_json
from kvorum.features.v2.key_request import parse_key_request
from kvorum.net.grpc import messages
from kvorum.net.http1 import forms
from kvorum.net.http1.parser import RequestParser
from kvorum.net.http1.server import HttpServer
from kvorum.net.http2 import frames
from kvorum.net.http2.header_blocks import HeaderDecoder
from kvorum.net.http2.requests import build_request
from kvorum.proto import raft_pb2, wire
from kvorum.proto import rpc_pb2 as pb
from kvorum.raft import codec as raft
from kvorum.raft.types import Entry, HardState
from kvorum.state.apply import decode, quick_decode
from kvorum.storage.mvcc import keyvalue, revision
from kvorum.storage.mvcc.lmdb.pages import parse_tree
from kvorum.storage.snapshot import schema
from kvorum.storage.snapshot.bbolt_reader import BboltReader
from kvorum.storage.snapshot.bbolt_writer import BboltWriter
from kvorum.storage.v2 import paths
from kvorum.storage.v2.request import V2Request
from kvorum.storage.wal import record
from kvorum.storage.wal.decoder import SegmentDecoder
from kvorum.storage.wal.reader import LogReader, decode_marker
from kvorum.telemetry.logging import Logger
from tests.features.v2.test_key_request import FORM, NOW, NoExchange, request_of
from tests.net.http2.engine_kit import REQUEST, Peer
from tests.raft.entries import encode_entry

LARGE = (1 << 62) + 5


def _encoded(*samples):
    return [sample.SerializeToString() for sample in samples]


def _text(data):
    return data.decode("utf-8", "surrogateescape")


def _in_halves(feed, data):
    return feed(data[: len(data) // 2]), feed(data[len(data) // 2 :])


def _http2(data):
    client = Peer()
    _in_halves(client.raw, data)
    return client.recorder.events, client.recorder.timeouts, b"".join(client.engine.out)


def _header_block(data):
    decoder = HeaderDecoder(4096)
    return [fields and build_request(fields) for fields in (decoder.decode(data), decoder.decode(data))]


class _Connection(NoExchange):
    """Collects the requests of an HTTP/1 parser."""

    has_enough_queued = step_is_over = False

    def __init__(self):
        self.requests = []
        self.enqueue = self.requests.append
        self.start_request_timer = self.stop_request_timer = self.count_queued_body = lambda *_: None
        self.send_continue = lambda: True

    def parser_failed(self, error):
        raise error


def _http1(data):
    server, connection = HttpServer(Logger([])), _Connection()
    server.route("*", "/v2/", lambda _: None, max_body_bytes=100)
    parser = RequestParser(server, connection)
    for piece in _in_halves(bytes, data):
        parser.ahead += piece
        parser.feed()
    names = "method", "path", "query_string", "headers", "body", "keep_alive", "early_answer"
    return [[getattr(request, name) for name in names] for request in connection.requests]


def _form(kind, data):
    return forms.read_form(request_of("PUT", "a=1", data, kind))


def _to_json(kind, data):
    pieces = []
    finish(to_json.write(kind.DESCRIPTOR, data, pieces))
    return b"".join(pieces)


def _wal_records(data):
    decoder, found = SegmentDecoder(data, 0, chained=False, is_last=True), []
    while decoder.advance():
        found.append((decoder.type, decoder.data, decoder.offset, decoder.crc))
    return found, decoder.has_garbage()


def _segment(entries):
    head, crc = record.encode_head(b"metadata", 0, None)
    marker, crc = record.encode_marker(record.WalSnapshot(), crc)
    return head + marker + record.encode_batch(entries, HardState(300, LARGE, 1), crc)[0] + bytes(32)


def _wal(data):
    reader = LogReader(record.WalSnapshot())
    reader.feed("segment", data, is_last=True)
    reader.finish("segment")
    return list(reader.entries)


def _bbolt_file():
    writer = BboltWriter(file := io.BytesIO(), 1024)
    writer.bucket(b"key", [(b"%03d" % number, bytes(number * 40)) for number in (*range(8), 30)])
    writer.bucket(b"meta", [(b"term", b"1")])
    writer.finish()
    return file.getvalue()


def _bbolt(data):
    with TemporaryFile(buffering=0) as file:
        file.write(data)
        with closing(BboltReader(f"/proc/self/fd/{file.fileno()}")) as reader:
            return [(name, list(reader.records(name)), reader.last_key(name)) for name in reader.buckets]


def _whole(read):
    return lambda data: read(data, 0, len(data))


PUT = pb.PutRequest(key=b"key", value=b"value", lease=LARGE, prev_kv=True)
RANGE = pb.RangeRequest(key=b"a", range_end=b"b", limit=7, revision=LARGE, keys_only=True)
DELETE = pb.DeleteRangeRequest(key=b"a", range_end=b"b", prev_kv=True)
TXN = pb.TxnRequest(
    compare=[{"key": b"a", "target": "MOD", "mod_revision": LARGE}, {"key": b"a", "value": b"v"}],
    success=[{"request_put": PUT}, {"request_range": RANGE}],
    failure=[{"request_delete_range": DELETE}],
)
TXNS = TXN, pb.TxnRequest(success=[{"request_txn": TXN}])
TXN_TEXTS = [json.dumps(json_format.MessageToDict(txn)).encode() for txn in TXNS]
STORED = {
    "key": b"k",
    "value": b"v",
    "lease": LARGE,
    "create_revision": 3,
    "mod_revision": LARGE,
    "version": 1,
}
RESPONSE = pb.RangeResponse(header={"cluster_id": 1 << 63, "revision": LARGE}, kvs=[STORED] * 2, more=True)
EVENTS = pb.WatchResponse(watch_id=-1, cancel_reason='é"\n', events=[{"type": "DELETE", "kv": STORED}])
ENTRIES = [Entry(1, 1, 0, b"data"), Entry(300, 2)]
STATE = {"voters": [1, LARGE], "learners": [1 << 63], "auto_leave": True}
SNAPSHOT = raft_pb2.Snapshot(data=b"d", metadata={"index": LARGE, "term": 2, "conf_state": STATE})
APPEND = {"type": "MsgApp", "to": 1, "from": LARGE, "term": 2, "logTerm": 2}
MESSAGES = _encoded(
    *(
        raft_pb2.Message(**APPEND, index=index, entries=[{"Term": 2, "Index": index + 1, "Data": b"data"}])
        for index in (LARGE, LARGE + 1)
    ),
    raft_pb2.Message(type="MsgSnap", to=1, snapshot=SNAPSHOT, reject=True, rejectHint=LARGE, context=b"c"),
)
DECODED = [raft.decode_message(message) for message in MESSAGES]
FIELDS = [*REQUEST, ("grpc-timeout", "5S"), ("token", "abc.12"), ("content-length", "9")]
BLOCKS = [Encoder().encode(FIELDS, huffman=huffman) for huffman in (False, True)]
FRAMES = (
    frames.settings_frame({4: 100, 5: 20_000}),
    frames.frame(frames.HEADERS, 0, 1, BLOCKS[1][:9]),
    frames.frame(frames.CONTINUATION, frames.END_HEADERS, 1, BLOCKS[1][9:]),
    frames.window_update_frame(1, 1000),
    frames.frame(frames.DATA, frames.END_STREAM | frames.PADDED, 1, b"\2" + bytes(11)),
    frames.frame(frames.PING, 0, 0, bytes(8)),
    frames.rst_stream_frame(1, 8),
    frames.goaway_frame(1, 0, b"bye"),
)
HTTP1 = (
    b"GET /v2/keys/a%20b/../c?x=1 HTTP/1.1\r\nHost: a\r\n\r\nGET http://a/v2/ HTTP/1.0\r\n\r\n",
    b"PUT /v2/a HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\na=1",
    b"POST /v2/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n2;e\r\nab\r\n0\r\nT: 1\r\n\r\n",
)
QUERIES = [b"value=a+%C3%A9&ttl=10&prevIndex=7&prevExist=true", b"wait=true&waitIndex=9&recursive=true"]
MULTIPART = b'--b\r\nContent-Disposition: form-data; name="value"\r\n\r\ntext\r\n--b--\r\n'
CHANGE = {"type": "ConfChangeAddLearnerNode", "node_id": LARGE}

PARSERS = {
    "http2": (_http2, [b"".join(FRAMES)]),
    "header-blocks": (_header_block, BLOCKS),
    "grpc-timeout": (lambda data: messages.parse_timeout(_text(data)), [b"99999999H", b"1500m"]),
    "grpc-status": (lambda data: messages.decode_status_message(_text(data)), [b"a %C3%A9 %25"]),
    "gzip": (lambda data: messages.decompress(data, 500, float), [gzip.compress(bytes(400), mtime=0)]),
    "http1": (_http1, HTTP1),
    "form": (partial(_form, FORM), QUERIES),
    "multipart": (partial(_form, "multipart/form-data; boundary=b"), [MULTIPART]),
    "media-type": (lambda data: forms.media_type(_text(data)), [b'text/plain; a="b\\"c"; d=e']),
    "from-json": (lambda data: from_json.parse(pb.TxnRequest, from_json.first_value(data)), TXN_TEXTS),
    "json-stream": (lambda data: _in_halves(from_json.ObjectSplitter().feed, data), [b"\n".join(TXN_TEXTS)]),
    "range-to-json": (partial(to_json.write_small, RESPONSE.DESCRIPTOR), _encoded(RESPONSE)),
    "events-to-json": (partial(_to_json, EVENTS), _encoded(EVENTS)),
    "wire": (wire.fields, _encoded(TXN, RANGE)),
    "quick-put": (_whole(quick_decode.read_put), _encoded(PUT)),
    "quick-range": (_whole(quick_decode.read_range), _encoded(RANGE)),
    "quick-delete": (_whole(quick_decode.read_delete), _encoded(DELETE)),
    "quick-txn": (quick_decode.read_txn, _encoded(*TXNS)),
    "txn": (lambda data: finish(decode.decode_txn(data)), _encoded(*TXNS)),
    "raft-message": (raft.decode_message, MESSAGES),
    "raft-entry": (
        raft.decode_entry,
        [encode_entry(entry) for entry in (*ENTRIES, Entry(LARGE, LARGE))],
    ),
    "raft-snapshot": (raft.decode_snapshot, _encoded(SNAPSHOT)),
    "raft-change": (raft.decode_conf_change, _encoded(raft_pb2.ConfChange(**CHANGE, context=b"c"))),
    "raft-changes": (raft.decode_conf_change_v2, _encoded(raft_pb2.ConfChangeV2(changes=[CHANGE] * 2))),
    "peer-messages": (
        lambda data: _in_halves(peer.MessageDecoder(4096).feed, data),
        [peer.MessageEncoder().encode(DECODED)],
    ),
    "peer-appends": (
        lambda data: _in_halves(peer.MsgAppDecoder(1, LARGE, 4096).feed, data),
        [peer.MsgAppEncoder(peer.EntryFrames()).encode(DECODED[:2])],
    ),
    "wal-records": (_wal_records, [_segment(ENTRIES)]),
    "wal": (_wal, [_segment(ENTRIES)]),
    "wal-state": (record.decode_state, [raft.encode_hard_state(HardState(2, LARGE, 3))]),
    "wal-marker": (decode_marker, [b"\x08" + wire.varint(LARGE) + b"\x10\x02\x1a\x02\x08\x01"]),
    "bbolt": (_bbolt, [_bbolt_file()]),
    "lmdb-tree": (parse_tree, [bytes(range(48))]),
    "conf-state": (schema.conf_state_from_json, [json.dumps(STATE).encode()]),
    "key-value": (keyvalue.parse, _encoded(RESPONSE.kvs[0])),
    "revision": (revision.from_etcd_key, [revision.etcd_key(revision.revision(LARGE >> 1, 300, True))]),
    "v2-query": (lambda data: parse_key_request(request_of("GET", _text(data)), NOW), QUERIES),
    "v2-form": (lambda data: parse_key_request(request_of("PUT", "", data), NOW), QUERIES),
    "v2-entry": (V2Request.decode, [V2Request("PUT", "/1/a", "é").encode()]),
    "v2-path": (lambda data: paths.clean(_text(data)), [b"/a//b/../_c/./"]),
}
