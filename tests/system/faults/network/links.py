"""Hosts on a bridge that can drop their packets and limit their bandwidth.

Packets are dropped at the bridge, because a host's own firewall would report the drop to the sender's TCP.
"""

import json
import os

from tests.support import peers


class Host:
    """A host name, and the machine that has it at present."""

    def __init__(self, network, name):
        self.name = name
        self._network = network
        self._boots = 0
        self._boot(name)

    def _boot(self, name):
        self._boots += 1
        self.machine = self._network.add(name)
        self.address = self.machine.address
        # Without segmentation offload, the bridge sees packets of the size that a real link carries.
        self.ip("link set eth0 gso_max_segs 1")

    def ip(self, arguments):
        """Run ``ip`` on the host, and return its output."""
        return self.machine.run("ip", *arguments.split(), environment={"PATH": os.environ["PATH"]})

    def received_bytes(self):
        """Return how many bytes have arrived at the host, including the headers of packets."""
        return self._interface()["stats64"]["rx"]["bytes"]

    def _interface(self):
        return json.loads(self.ip("-json -statistics link show eth0"))[0]

    def reboot(self, *, keeps_address=True):
        """Replace the machine by one that knows none of its connections."""
        address, hardware_address = self.address, self._interface()["address"]
        self.machine.unplug()
        self._boot(f"{self.name}-{self._boots}")
        if keeps_address:
            self.ip("address flush dev eth0")
            self.ip(f"link set eth0 address {hardware_address}")
            self.ip(f"address add {address}/24 dev eth0")
            self.address = address
        else:
            hosts = self._network.hosts
            old, new = f"{address} {self.name}\n", f"{self.address} {self.name}\n"
            hosts.write_text(hosts.read_text().replace(old, new))


class Links:
    """The firewall and the queues of the bridge."""

    def __init__(self, network):
        self._network = network
        self._nft("table bridge faults { chain drops { type filter hook forward priority 0; }; }")

    def _nft(self, command):
        self._network.run(peers.program("nft"), command)

    def drop(self, *, sender=None, receiver=None, only=""):
        """Drop packets in one direction. None means any host, and ``only`` is a condition of nftables."""
        source = f"ip saddr {sender.address}" if sender else ""
        destination = f"ip daddr {receiver.address}" if receiver else ""
        self._nft(f"add rule bridge faults drops meta protocol ip {source} {destination} {only} drop")

    def separate(self, host, others, only=""):
        """Drop packets in both directions between a host and some others."""
        for other in others:
            self.drop(sender=host, receiver=other, only=only)
            self.drop(sender=other, receiver=host, only=only)

    def isolate(self, host):
        """Drop all packets of a host, including those of clients."""
        self.separate(host, [None])

    def lose(self, percent, receiver=None):
        """Drop a share of the packets at random."""
        self.drop(receiver=receiver, only=f"numgen random mod 100 < {percent}")

    def heal(self):
        """Stop dropping packets."""
        self._nft("flush chain bridge faults drops")

    def limit(self, receiver, bytes_per_second):
        """Limit the bandwidth towards a host, with a router's queue of 100 ms."""
        queue = f"root tbf rate {8 * bytes_per_second}bit burst 16kb latency 100ms"
        device = receiver.machine.link
        self._network.run(peers.program("tc"), "qdisc", "replace", "dev", device, *queue.split())
