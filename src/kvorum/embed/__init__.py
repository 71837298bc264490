"""Members and clusters of etcd for Python programs and their tests.

    from kvorum import embed

    with embed.Member() as etcd:
        etcd.client().put("greeting", "hello")

    member.py         Member, in a process of its own
    run.py            one run of that process
    cluster.py        Cluster, several members, and faults between them
    in_loop.py        LoopMember, in the event loop of the program
    endpoints.py      their clients
    links/            Link, for faults between clients and members
    contexts.py       their blocks: ``with`` and ``async with``
    options.py, peers.py
                      the arguments that both kinds of member take
    failures.py       how a program learns that its member has died
    flags.py, ports.py, log.py
                      flags, addresses, and the log in Python's logging

``member/process/fork_client.py`` starts the processes.
"""

from kvorum.embed.cluster import Cluster
from kvorum.embed.endpoints import Served
from kvorum.embed.failures import MemberDiedError
from kvorum.embed.in_loop import LoopMember
from kvorum.embed.links.link import Link
from kvorum.embed.member import Member, StartError
from kvorum.runtime.system.interpreter import freeze_support

__all__ = [
    "Cluster",
    "Link",
    "LoopMember",
    "Member",
    "MemberDiedError",
    "Served",
    "StartError",
    "freeze_support",
]
