"""The messages of ``space.proto``. ``make proto`` writes this module."""

from kvorum.proto.pool import define

DESCRIPTOR = define(globals(), b'\n\x18kvorum/proto/space.proto\x12\x08kvorumpb".\n\x0cSizesRequest\x12\x0b\n\x03key\x18\x01 \x01(\x0c\x12\x11\n\trange_end\x18\x02 \x01(\x0c"]\n\rSizesResponse\x12\x0c\n\x04keys\x18\x01 \x03(\x0c\x12\x15\n\rcurrent_bytes\x18\x02 \x03(\x03\x12\x15\n\rhistory_bytes\x18\x03 \x03(\x03\x12\x10\n\x08versions\x18\x04 \x03(\x032C\n\x05Space\x12:\n\x05Sizes\x12\x16.kvorumpb.SizesRequest\x1a\x17.kvorumpb.SizesResponse0\x01b\x06proto3')
