"""The rules of the tidy test, as tables. Each line gives its reason.

The lists of exceptions only shrink: an entry that is no longer needed fails the test.
"""

from dataclasses import dataclass
from typing import Final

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
            "net/http2/outbound", "net/http2/control_frames", "net/grpc/messages", "net/http2/client",
        ),
        IO | TIME_AND_CHANCE,
        "the protocol is a sans-IO core",
    ),
    Core(
        ("features/archive/planner", "features/archive/retention"),
        IO | TIME_AND_CHANCE,
        "the decisions are a pure function",
    ),
    Core(
        tuple(
            f"member/integrity/{name}.py"
            for name in (
                *("history", "status", "comparison", "evidence", "advice", "states", "founding"),
                *("planner", "plan_empty", "plan_start", "plan_running", "self_repair/admission_planner"),
            )
        ),
        IO | TIME_AND_CHANCE,
        "the decisions are a pure function",
    ),
    Core(("state/apply/",), IO | TIME_AND_CHANCE, "apply is the same on every member"),
    Core(
        ("storage/mvcc/",),
        frozenset({"asyncio", "socket", "ssl", "http", "subprocess", "uvloop"}) | TIME_AND_CHANCE,
        "storage never waits, and time is an argument",
    ),
    Core(
        ("api/", "features/gateway/", "features/locks/", "features/v2/"),
        frozenset({"lmdb", "socket", "os", "random"}),
        "the API only calls the member",
    ),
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
        (
            "server/ready.py",
            "member/migrate/",
            "storage/wal/",
            "tools/utl/backup.py",
            "tools/utl/repair/",
            "sim/",
        ),
        "only the Ready loop writes the WAL of a running member; the others write one before a member starts,"
        " and the simulator damages it",
    ),
    OnlyIn(
        r"\bstore\.write\(",
        ("state/apply/", "tools/utl/", "storage/mvcc/", "sim/"),
        "only apply writes to mvcc",
    ),
    OnlyIn(
        r"\b(?:node|reader|quota)\.store\b",
        ("server/", "member/", "features/", "sim/"),
        "the API calls the member, not its store",
    ),
    OnlyIn(
        r"\bWriteTxn\b", ("state/apply/", "tools/utl/", "storage/mvcc/", "sim/"), "only apply writes to mvcc"
    ),
    OnlyIn(r"(?<![\w.])print\(", ("tools/ctl/", "tools/utl/", "sim/"), "a server logs; it does not print"),
    OnlyIn(r"_PER_TURN\b", ("client/",), "the scheduler decides how much work a turn does"),
    OnlyIn(r"\b(?:import|from) gc\b", ("runtime/garbage.py",), "the garbage collector has one owner"),
    OnlyIn(r"\bNotImplementedError\b", (), "a method that does not exist is not declared"),
    OnlyIn(
        r"\bset\[(?:asyncio|[A-Z])",
        (
            "proxy/",
            "net/grpc/health.py",
            "net/listener.py",
            "net/tls/",
            "embed/",
            "client/interruptions/",
            "client/transport/watch_start.py",
        ),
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
MAX_FOLDER_MODULES: Final = 25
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

LONG_FUNCTIONS: Final[dict[str, Long]] = {}
"""By ``path::qualified name``."""

CPU_CLOCKS: Final = (
    r"\b(?:(?:thread|process)_time(?:_ns)?|cpu_times|os\.times|ru_[us]time|CLOCK_\w+_CPUTIME_ID)\b(?![=\x22])"
)
"""Matches a use of a CPU clock, but not its name as a keyword or a string, with which a test replaces it."""
CPU_CLOCK_USERS: Final = {
    "tests/tidy/rules.py": "names the clocks",
    "tests/net/tls/test_hostile.py": "prints the cost of each attack when it is run as a program",
    "tests/system/bench/test_methods.py": "tests how the benchmarks measure CPU time",
}
