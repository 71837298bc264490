"""The rules of the tidy test, as tables. Each line gives its reason.

The lists of exceptions only shrink: an entry that is no longer needed fails the test.
"""

from dataclasses import dataclass
from typing import Final

COMMON: Final = frozenset(
    {
        "errors", "limits", "proto", "golang", "duration", "urls", "logging", "log_outputs", "failpoint",
        "layout", "systemd", "redaction", "steps", "timers", "callbacks", "request_ids", "key_range",
        "shared_bytes",
        "tables", "text_table", "turn_queue", "keyset", "subclasses", "process_end", "regular_files",
        "host_names", "standard_streams", "optional_packages", "changing_files", "receive_queue",
        "out_of_memory", "own_thread", "freezer", "large_dict", "file_sync",
    }
)  # fmt: skip
"""Modules that every package may import. They import no package themselves."""


@dataclass(frozen=True, slots=True)
class Package:
    """A package (or module) of ``src/kvorum``: the packages it may import besides COMMON, and the reason."""

    may_import: frozenset[str]
    reason: str


def _package(reason: str, *may_import: str) -> Package:
    return Package(frozenset(may_import), reason)


PACKAGES: Final = {
    "proto": _package("messages only; their meaning is in the packages that use them"),
    "raft": _package("a sans-IO core: its callers write the log and send the messages"),
    "tls": _package("encrypted connections, whatever they carry"),
    "rpc": _package("a transport: it carries messages and does not read them", "tls"),
    "wal": _package("the log on disk holds Raft's entries and states, and nothing above them", "raft"),
    "mvcc": _package("storage: keys and revisions, independent of requests"),
    "watch": _package("finds the watchers of each event; reads storage only", "mvcc"),
    "lease": _package("a queue of expiries; the server ends leases through the log"),
    "auth": _package("users, roles and tokens as values"),
    "metrics": _package("counters, without the code that counts"),
    "config": _package("flags are values; some name TLS versions and cipher suites", "tls"),
    "v2/store": _package("the tree of the v2 API, which only state/apply/v2.py changes"),
    "v2": _package(
        "the v2 API has a part at each level, from the log entry to the HTTP route",
        "v2/store", "apply", "cluster", "server", "api", "rpc", "discovery",
    ),
    "snapshot": _package(
        "snapshot files, apart from the path of a request",
        "raft", "wal", "mvcc", "v2", "v2/store",
    ),
    "apply": _package(
        "the only writer of storage; deterministic, so it sees no Raft state and no waiting calls",
        "mvcc", "lease", "auth", "v2",
    ),
    "peer": _package(
        "carries Raft's messages and snapshots between members; it does not read snapshots",
        "raft", "rpc", "metrics", "tls",
    ),
    "cluster": _package("the members, and changes of Raft's configuration", "raft", "peer"),
    "server": _package(
        "the replicated state machine: proposals in, the Ready loop, reads confirmed",
        "raft", "wal", "snapshot", "apply", "mvcc", "watch", "lease", "auth", "cluster", "config", "metrics",
        "v2", "v2/store",
    ),
    "api": _package(
        "calls the member, never storage or the log; writes the watch hub's queues to clients",
        "rpc", "server", "cluster", "apply", "watch", "auth", "v2",
    ),
    "gateway": _package("the gRPC methods as JSON; a client of the gRPC server in the same process", "rpc"),
    "discovery": _package(
        "how members find each other, before there is a cluster", "config", "tls", "v2", "client"
    ),
    "migrate": _package(
        "makes a member's files from other files, before the member starts",
        "raft", "wal", "snapshot", "mvcc", "cluster", "server", "v2", "v2/store",
    ),
    "member": _package(
        "assembles a member: files, ports, the state machine, and the services",
        "raft", "wal", "snapshot", "peer", "apply", "mvcc", "lease", "auth", "cluster", "server", "api",
        "gateway", "rpc", "config", "metrics", "tls", "discovery", "migrate", "v2", "v2/store", "console",
        "client",
    ),
    "proxy": _package(
        "in front of a cluster: a server to clients, a client to members; shares only the gate before HTTP"
        " routes with a member",
        "rpc", "peer", "tls", "metrics", "watch", "config", "discovery", "api", "client",
    ),
    "cli": _package("command lines, whatever the commands do"),
    "client": _package("a library for other programs, on the HTTP/2 of rpc", "rpc", "tls"),
    "console": _package("web pages for any cluster, which it reaches as a client", "client", "rpc", "config"),
    "embed": _package("members and clients for other programs", "client", "config", "member"),
    "testing": _package("the pytest plugin", "client", "embed", "member"),
    "ctl": _package("a client, with some commands of utl", "cli", "client", "discovery", "utl"),
    "utl": _package(
        "works on a stopped member's files, and makes them of backups",
        "cli", "raft", "wal", "snapshot", "mvcc", "cluster", "server", "member", "migrate", "v2", "v2/store",
    ),
    "sim": _package(
        "runs whole members from one seed, and calls their API as a client does; records for the console",
        "raft", "wal", "mvcc", "v2", "v2/store", "apply", "watch", "lease", "cluster", "server", "member",
        "migrate", "console",
        "snapshot", "config", "api", "rpc", "peer", "tls",
    ),
    "main": _package("the entry point", "config", "member", "rpc", "proxy", "discovery", "console"),
}  # fmt: skip

GROUPS: Final = {"flag": "config", "config": "config", "metrics": "metrics"}
"""Modules at the top whose names begin with the key form one package."""

IO: Final = frozenset(
    {
        "asyncio", "concurrent", "fcntl", "http", "lmdb", "mmap", "multiprocessing", "os", "pathlib",
        "select", "selectors", "shutil", "signal", "socket", "ssl", "subprocess", "tempfile", "threading",
        "urllib", "uvloop", "logging", "_thread",
    }
)  # fmt: skip
TIME_AND_CHANCE: Final = frozenset({"time", "datetime", "random", "secrets", "uuid"})


@dataclass(frozen=True, slots=True)
class Core:
    """Modules (path prefixes below src/kvorum) and what outside the project they must not import."""

    prefixes: tuple[str, ...]
    banned: frozenset[str]
    reason: str


CORES: Final = (
    Core(
        ("raft/", "storage/wal/record", "storage/mvcc/index", "base/keyset", "state/watch/", "state/lease/",
        "storage/v2/", "state/auth/"), IO | TIME_AND_CHANCE, "a sans-IO core",
    ),
    Core(
        (
            "net/http2/engine", "net/http2/frames",
            "net/http2/header_blocks", "net/http2/requests", "net/http2/abuse_limits", "net/http2/streams",
            "net/http2/outbound", "net/http2/control_frames", "net/grpc/messages", "client/http2",
        ),
        IO | TIME_AND_CHANCE,
        "the protocol is a sans-IO core",
    ),
    Core(("state/apply/",), IO | TIME_AND_CHANCE, "apply is the same on every member"),
    Core(
        ("storage/mvcc/",),
        frozenset({"asyncio", "socket", "ssl", "http", "subprocess", "uvloop"}) | TIME_AND_CHANCE,
        "storage never waits, and time is an argument",
    ),
    Core(("api/",), frozenset({"lmdb", "socket", "os", "random"}), "the API only calls the member"),
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class OnlyIn:
    """A pattern of source text, and the only places (path prefixes below src/kvorum) that may contain it."""

    pattern: str
    places: tuple[str, ...]
    reason: str


ONLY_IN: Final = (
    OnlyIn(
        r"\b_?wal\.(?:prepare|flush)\(",
        ("server/ready.py", "member/migrate/", "storage/wal/", "tools/utl/backup.py", "sim/"),
        "only the Ready loop writes the WAL of a running member; the others write one before a member starts,"
        " and the simulator damages it",
    ),
    OnlyIn(
        r"\bstore\.write\(",
        ("state/apply/", "tools/utl/", "storage/mvcc/", "sim/"),
        "only apply writes to mvcc",
    ),
    OnlyIn(r"\bnode\.store\b", ("server/", "member/", "sim/"), "the API calls the member, not its store"),
    OnlyIn(
        r"\bWriteTxn\b", ("state/apply/", "tools/utl/", "storage/mvcc/", "sim/"), "only apply writes to mvcc"
    ),
    OnlyIn(r"(?<![\w.])print\(", ("tools/ctl/", "tools/utl/", "sim/"), "a server logs; it does not print"),
    OnlyIn(r"\bNotImplementedError\b", (), "a method that does not exist is not declared"),
    OnlyIn(
        r"\bset\[(?:asyncio|[A-Z])",
        ("proxy/", "net/grpc/health.py", "net/listener.py", "net/tls/"),
        "the order of such a set depends on memory addresses, so that a simulated run cannot be repeated; use"
        " a dict with the value None",
    ),
)

NO_VERBS: Final = frozenset({
    "A", "All", "Always", "An", "How", "If", "It", "Its", "Never", "One", "Only", "Same", "Some", "The",
    "This", "What", "When", "Whether", "Who",
})  # fmt: skip
"""Words with which the docstring of a function must not begin."""

MAX_FUNCTION_LINES: Final = 60
MAX_FILE_LINES: Final = 800
"""A file is about one subject. Split it if it has two, not because of its length."""
MAX_TEST_FUNCTION_LINES: Final = 80
MAX_TEST_FILE_LINES: Final = 800


@dataclass(frozen=True, slots=True)
class Long:
    """An exception: how many lines it may have, and why."""

    lines: int
    reason: str


LONG_FILES: Final[dict[str, Long]] = {
    "src/kvorum/raft/core.py": Long(960, "the heart: one state machine, as the paper has it"),
}
"""By path from the root."""

LONG_FUNCTIONS: Final[dict[str, Long]] = {
    "src/kvorum/server/node.py::Node.__init__": Long(82, "the constructor names each part of the node once"),
}
"""By ``path::qualified name``."""
