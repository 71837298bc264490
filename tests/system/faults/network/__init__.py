"""Clusters in network namespaces, with slow links and silently dropped packets (``make test-network``).

The faults in ``faults.py`` include partitions, links that work in one direction, blocked ports, a wrong MTU,
and hosts that reboot or change their address. After each, every member must accept writes within a minute,
and have what was acknowledged meanwhile. Further tests cover a cluster mixed with etcd 3.7, the gRPC proxy,
and catching up at 3 Mbit/s. The links add no delay except that of their queues. Recovery times depend on the
machine's load, so the simulator has the strict limits for them.

On loopback, a link is instant and every failure is a reset, so these faults need namespaces. The tests need
user namespaces, ``nft`` and ``tc``, and change no setting of the machine. ``ARGS='-k mixed'`` runs a part.
"""

MARKERS = ("network",)
