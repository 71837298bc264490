"""The command ``kvorum demo``: its flag, and the start and end of the cluster, the console and the table."""

import asyncio
import logging
import secrets
import signal
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final

from kvorum.client import AsyncClient, EtcdError
from kvorum.config.flags import STRING, Flag, FlagError, parse_command_line
from kvorum.console.clusters import ShownCluster
from kvorum.console.command import listening, page_address
from kvorum.console.server import ConsoleServer
from kvorum.demo import table
from kvorum.demo.members import DemoCluster
from kvorum.demo.partition import LeaderPartition
from kvorum.demo.terminal import END_OF_INPUT, LiveTerminal, is_interactive
from kvorum.demo.traffic import Traffic, write_samples
from kvorum.embed import Cluster, StartError

_MAX_MEMBERS: Final = 9
"""Each member is a process, so a mistyped number could exhaust the machine's memory."""
_DRAW_SECONDS: Final = 0.1
_MEMBERS: Final = Flag("members", STRING, "3", f"Number of members, from 1 to {_MAX_MEMBERS}.")
_USAGE: Final = f"""Usage:

  kvorum demo [flags]
    Start a cluster with temporary data on free ports of this machine, and serve its console.
    In a terminal, single keys kill or cut off the leader, pause a member, wipe a disk and start members.

Example:
  kvorum demo --members 5

Flags:
  --{_MEMBERS.name} '{_MEMBERS.default}'
    {_MEMBERS.help}
"""


def run(arguments: Sequence[str]) -> int:
    """Run the demo until the user ends it. Returns the process's exit code.

    Raises:
        FlagError: The command line is invalid.
    """
    line = parse_command_line(arguments, {_MEMBERS.name: _MEMBERS})
    if line.help:
        sys.stdout.write(_USAGE)
        return 0
    if line.rest:
        raise FlagError("kvorum demo takes only flags; see kvorum demo --help")
    size = str(line.values.get(_MEMBERS.name, _MEMBERS.default))
    if size not in map(str, range(1, _MAX_MEMBERS + 1)):
        raise FlagError(f"kvorum demo: --members must be a number from 1 to {_MAX_MEMBERS}, not {size!a}")
    logging.disable(logging.CRITICAL if is_interactive() else logging.WARNING)  # lines would break the table
    try:
        with suppress(asyncio.CancelledError):
            asyncio.run(_serve(int(size)))
    except (StartError, EtcdError, OSError) as error:
        sys.stderr.write(f"kvorum demo: {error}\n")
        return 1
    return 0


async def _serve(size: int) -> None:
    stop = _stop_at_signals()
    sys.stderr.write(f"Starting a cluster of {size}. Ctrl-C stops it and removes its data.\n")
    async with (
        Cluster(size, auto_join=True, auto_repair=True) as processes,
        _console(processes.endpoints) as address,
    ):
        async with AsyncClient(processes.endpoints) as client:
            await write_samples(client)
        endpoints = ",".join(url.removeprefix("http://") for url in processes.endpoints)
        heading = (
            f"Open the console in a browser:\n  {address}/raft\n"
            f"Use etcdctl or kvorumctl in another terminal:\n  export ETCDCTL_ENDPOINTS={endpoints}\n"
        )
        has_table = is_interactive()
        if not has_table:
            sys.stdout.write(heading)
            sys.stdout.flush()
        cluster = DemoCluster(processes)
        traffic = Traffic(cluster)
        async with asyncio.TaskGroup() as tasks:
            for member in cluster.members:
                tasks.create_task(cluster.observe(member))
            tasks.create_task(traffic.run())
            if has_table:
                tasks.create_task(
                    _show_table(heading, cluster, traffic, LeaderPartition(cluster, tasks), stop)
                )


def _stop_at_signals() -> Callable[[], None]:
    """Make the usual signals cancel the current task, and return the function that does it."""
    task = asyncio.current_task()

    def stop() -> None:
        if task is not None and not task.cancelling():  # a second Ctrl-C must not interrupt the cleanup
            task.cancel()

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT):
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:  # nohup ignores it
            asyncio.get_running_loop().add_signal_handler(number, stop)
    return stop


@asynccontextmanager
async def _console(endpoints: Sequence[str]) -> AsyncIterator[str]:
    """Serve the console and yield its address. A member's own console would end with that member."""
    shown = ShownCluster("demo", {"endpoints": ",".join(endpoints)}, read_only=False)
    server = ConsoleServer([shown], secrets.token_urlsafe(16))
    async with listening(server, "127.0.0.1", 0) as (host, port):
        yield page_address(host, port, server.access_key)


async def _show_table(
    heading: str, cluster: DemoCluster, traffic: Traffic, partition: LeaderPartition, stop: Callable[[], None]
) -> None:
    actions = {
        "k": cluster.kill_leader,
        "c": partition.toggle,
        "p": cluster.pause,
        "w": cluster.wipe,
        "s": cluster.start,
    }

    def on_key(key: str) -> None:
        if key in ("q", END_OF_INPUT):
            stop()
        elif key in actions:
            actions[key]()
            traffic.is_checked = False

    with LiveTerminal(heading, on_key) as terminal:
        while True:
            await asyncio.sleep(_DRAW_SECONDS)
            terminal.draw(table.lines(cluster, traffic, partition))
