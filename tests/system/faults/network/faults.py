"""Silent faults in a cluster of three."""

from contextlib import contextmanager

FAULTS = (
    "vanish", "reboot", "readdress", "partition", "link", "spare_link", "deaf", "port_in", "port_out",
    "leader_in", "mtu", "leader_mtu", "loss", "flap",
)  # fmt: skip
_PEER_PORT = "tcp dport 2380"
_FULL_PACKETS = "ip length > 1400"


@contextmanager
def fault(testbed, name):
    """Cause a fault during a block. Yields the former leader, the affected follower, and the other one."""
    links = testbed.links
    leader, follower, other = testbed.by_role()
    causes = {
        "vanish": lambda: links.isolate(leader),
        "reboot": lambda: _power_off(links, leader),
        "readdress": lambda: _power_off(links, leader),
        "partition": lambda: links.separate(follower, [leader, other]),
        "link": lambda: links.separate(follower, [leader]),
        "spare_link": lambda: links.separate(follower, [other]),
        "deaf": lambda: [links.drop(sender=peer, receiver=leader) for peer in (follower, other)],
        "port_in": lambda: links.drop(receiver=follower, only=_PEER_PORT),
        "port_out": lambda: links.drop(sender=follower, only=_PEER_PORT),
        "leader_in": lambda: links.drop(receiver=leader, only=_PEER_PORT),
        "mtu": lambda: links.separate(follower, [leader, other], _FULL_PACKETS),
        "leader_mtu": lambda: links.separate(leader, [follower, other], _FULL_PACKETS),
        "loss": lambda: links.lose(5),
        "flap": lambda: _flap(testbed, leader, other),
    }
    causes[name]()
    yield leader, follower, other
    if name in ("reboot", "readdress"):
        leader.reboot(keeps_address=name == "reboot")
        leader.start()
    links.heal()


def _power_off(links, host):
    links.isolate(host)
    host.member.kill()


def _flap(testbed, host, other):
    """Isolate a host three times, each time until it fails a write and the others serve without it."""
    for _ in range(3):
        testbed.links.isolate(host)
        assert not testbed.put(host)
        testbed.wait_writable(other)
        testbed.links.heal()
        testbed.wait_writable(host)
