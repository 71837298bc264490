"""The messages of ``record.proto``. ``make proto`` writes this module."""

from kvorum.proto.raft_pb2 import DESCRIPTOR as _raft
from kvorum.proto.pool import define

DESCRIPTOR = define(globals(), b'\n\x19kvorum/proto/record.proto\x12\x05walpb\x1a\x17kvorum/proto/raft.proto"1\n\x06Record\x12\x0c\n\x04type\x18\x01 \x01(\x03\x12\x0b\n\x03crc\x18\x02 \x01(\r\x12\x0c\n\x04data\x18\x03 \x01(\x0c"N\n\x08Snapshot\x12\r\n\x05index\x18\x01 \x01(\x04\x12\x0c\n\x04term\x18\x02 \x01(\x04\x12%\n\nconf_state\x18\x03 \x01(\x0b2\x11.raftpb.ConfState', _raft)
