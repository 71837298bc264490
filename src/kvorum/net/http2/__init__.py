"""HTTP/2, without socket and clock. Each module uses those above it.

frames.py           frame types, error codes, and the frames that we send, as bytes
header_blocks.py    HPACK decoding
requests.py         header fields to a checked ``Request``
abuse_limits.py     what a client may cost us
streams.py          the state of one stream
outbound.py         what a connection sends
control_frames.py   SETTINGS, PING, WINDOW_UPDATE, RST_STREAM, GOAWAY
engine.py           ``Engine``: the server's side of a connection
client.py           ``ClientEngine``: the client's side of a connection with gRPC calls
"""
