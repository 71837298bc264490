"""The messages of ``revision_skip.proto``. ``make proto`` writes this module."""

from kvorum.proto.pool import define

DESCRIPTOR = define(globals(), b'\n kvorum/proto/revision_skip.proto\x12\x08kvorumpb";\n\x0cRevisionSkip\x12\x17\n\x0eclock_revision\x18\xe8\x07 \x01(\x03\x12\x12\n\tis_forced\x18\xe9\x07 \x01(\x08b\x06proto3')
