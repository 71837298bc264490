"""The gRPC server. Each module uses those above it.

messages.py         timeouts, status texts, compression
call_counters.py    counters of calls
windows.py          backpressure for the large requests of all connections
connection.py       what both kinds of call share
unary_call.py       calls with one request and one response: the hot path
stream_call.py      streaming calls
methods.py          the table of methods
http_stream.py      hands a stream that is not gRPC to the HTTP routes
keepalive.py        the deadlines for pings, GOAWAY and the close
protocol.py         one connection: transport and timer
server.py           ``GrpcServer``
health.py, reflection.py   two standard services
"""
