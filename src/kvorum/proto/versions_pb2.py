"""The messages of ``versions.proto``. ``make proto`` writes this module."""

from kvorum.proto.pool import define

DESCRIPTOR = define(globals(), b'\n\x1bkvorum/proto/versions.proto\x12\x08kvorumpb"2\n\x11LastChangeRequest\x12\x0b\n\x03key\x18\x01 \x01(\x0c\x12\x10\n\x08revision\x18\x02 \x01(\x03"&\n\x12LastChangeResponse\x12\x10\n\x08revision\x18\x01 \x01(\x032S\n\x08Versions\x12G\n\nLastChange\x12\x1b.kvorumpb.LastChangeRequest\x1a\x1c.kvorumpb.LastChangeResponseb\x06proto3')
