"""PyTorch's EtcdServer, which starts the program in TORCHELASTIC_ETCD_BINARY_PATH, and a rendezvous there."""

import sys

from torch.distributed.elastic.rendezvous import RendezvousParameters
from torch.distributed.elastic.rendezvous.etcd_rendezvous import create_rdzv_handler
from torch.distributed.elastic.rendezvous.etcd_server import EtcdServer


def _main(directory: str) -> None:
    server = EtcdServer(directory)
    server.start(num_retries=1)
    try:
        place = RendezvousParameters("etcd", server.get_endpoint(), "alone", 1, 1, local_addr="127.0.0.1")
        found = create_rdzv_handler(place).next_rendezvous()
        assert (found.rank, found.world_size) == (0, 1)
        found.store.set("colour", "green")
        assert found.store.get("colour") == b"green"
    finally:
        server.stop()


if __name__ == "__main__":
    _main(sys.argv[1])
