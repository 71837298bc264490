"""Tests of the peer package: codecs by property, transports over real sockets, and with real etcd members."""
