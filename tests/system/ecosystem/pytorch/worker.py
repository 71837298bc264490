"""A worker of PyTorch. All workers add up their numbers, twice. The first one that could end in between does.

Its agent then has to start it again, and the workers have to find each other once more.
"""

import os
import socket
import sys
from pathlib import Path

import torch
import torch.distributed


def _join() -> int:
    """Join the other workers at the address that their agents exchanged. Return this worker's rank."""
    rank, size = int(os.environ["RANK"]), int(os.environ["WORLD_SIZE"])
    address = os.environ["MASTER_ADDR"], int(os.environ["MASTER_PORT"])
    # By default, the store of the first worker listens on all interfaces.
    listener = socket.create_server(address).detach() if rank == 0 else None
    store = torch.distributed.TCPStore(*address, size, rank == 0, master_listen_fd=listener)
    torch.distributed.init_process_group("gloo", store=store, rank=rank, world_size=size)
    return rank


def _add_up(number: int) -> int:
    total = torch.tensor([number])
    torch.distributed.all_reduce(total)
    return int(total.item())


def _main(directory: Path) -> None:
    rank = _join()
    assert _add_up(rank + 1) == 3
    if rank == 1 and not (directory / "ended").exists():
        (directory / "ended").touch()
        os._exit(1)
    (directory / f"sum-{rank}").write_text(str(_add_up(rank + 10)))
    torch.distributed.destroy_process_group()


if __name__ == "__main__":
    _main(Path(sys.argv[1]))
