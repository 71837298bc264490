"""Connections to the other members: Raft messages and snapshots, in etcd's own peer protocol.

    transport.py       ``PeerTransport``, which the member uses
    peer.py            everything that belongs to one other member
    writer.py          sends messages on streams that the other member has opened
    reader.py          opens streams to the other member and reads from them
    pipeline.py        sends messages by POST while there is no stream
    snapshots.py       sends snapshots
    probing.py         measures the round-trip time
    handlers.py        answers the requests of other members
    codec.py           the stream formats (sans-IO)
    headers.py         the HTTP headers that identify members

May import ``raft`` for its types, ``rpc`` for the HTTP server, ``metrics`` and ``tls``. Deliberately not
here: the meaning of messages, the contents of snapshots, and the list of members.
"""
