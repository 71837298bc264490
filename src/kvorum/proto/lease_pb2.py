"""The messages of ``lease.proto``. ``make proto`` writes this module."""

from kvorum.proto.rpc_pb2 import DESCRIPTOR as _rpc
from kvorum.proto.pool import define

DESCRIPTOR = define(globals(), b'\n\x18kvorum/proto/lease.proto\x12\x07leasepb\x1a\x16kvorum/proto/rpc.proto"6\n\x05Lease\x12\n\n\x02ID\x18\x01 \x01(\x03\x12\x0b\n\x03TTL\x18\x02 \x01(\x03\x12\x14\n\x0cRemainingTTL\x18\x03 \x01(\x03"\\\n\x14LeaseInternalRequest\x12D\n\x16LeaseTimeToLiveRequest\x18\x01 \x01(\x0b2$.etcdserverpb.LeaseTimeToLiveRequest"_\n\x15LeaseInternalResponse\x12F\n\x17LeaseTimeToLiveResponse\x18\x01 \x01(\x0b2%.etcdserverpb.LeaseTimeToLiveResponseb\x06proto3', _rpc)
