"""Invalid requests: empty ones, undecodable bodies, and unknown fields."""

from typing import Final

from tests.system.api.differential.programs.draw import Surface
from tests.system.api.differential.responses import RESPONSES
from tests.system.api.differential.steps import RawCall, Step

WAITING: Final = ("v3lockpb.Lock/Lock", "v3electionpb.Election/Campaign")
"""With an empty request, these methods use a lease that the server chooses, and may wait."""

BODIES: Final = (
    b"",
    b"\x0a\x05ab",  # a field that ends after the body
    b"\x0a",  # the length is missing
    b"\x07",  # an unknown wire type
    b"\xff" * 11,  # a tag without an end
    b"\x0f\x01",  # an unknown wire type, of field 1
    b"\xfa\x07\x03abc",  # field 127 is unknown
    b"\x80",  # a truncated tag
    b"\x18\x96\x01\x22\x01",  # ends within field 4
    b"\x0d\0\0\0\0",  # field 1 with a wrong wire type, which makes it an unknown one
)


class BadInput(Surface):
    """Draws invalid requests for every method."""

    def step(self) -> Step:
        method = self.random.choice(tuple(RESPONSES))
        bodies = [
            body for body in BODIES if body not in (b"", BODIES[6], BODIES[-1]) or method not in WAITING
        ]
        return RawCall(method, self.random.choice(bodies))
