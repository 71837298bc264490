"""The client port: turns the bytes of a connection into calls, and the answers into bytes.

HTTP/2, without socket and clock; each module uses those above it:
    frames.py           frame types, error codes, and the frames that we send, as bytes
    header_blocks.py    HPACK decoding
    requests.py         header fields to a checked ``Request``
    abuse_limits.py     what a client may cost us
    streams.py          the state of one stream
    outbound.py         what a connection sends
    control_frames.py   SETTINGS, PING, WINDOW_UPDATE, RST_STREAM, GOAWAY
    http2.py            ``Engine``: takes the bytes of a connection

gRPC:
    messages.py         timeouts, status texts, compression
    call_counters.py    counters of calls
    connection.py       what both kinds of call share
    unary_call.py       calls with one request and one answer: the hot path
    stream_call.py      streaming calls
    methods.py          the table of methods
    protocol.py         one connection: transport and timer
    grpc.py             ``GrpcServer``

The rest of the port:
    listener.py         accepts connections and detects their protocol; ``sockets.py`` binds
    http1*.py           HTTP/1.1
    http_stream.py      the routes of HTTP/1.1 over HTTP/2
    health.py, reflection.py   two gRPC services
    buffer_limit.py, connection_limit.py   bounds over all connections
    turn_steps.py       bounds the work of many tasks in one turn of the loop

Deliberately not here: etcd's methods and messages, storage, consensus.
"""
