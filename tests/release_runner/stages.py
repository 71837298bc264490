"""The stages of each kind of test. ``test_stages.py`` checks that together they leave no test out."""

from typing import NamedTuple

from tests.support import peers


class Stage(NamedTuple):
    """A make target with its variables, and the programs, files or "root" without which it cannot run.

    A stage counts as reading every file of the checkout, except those that match a pattern in ``unread``.
    In a pattern, ``*`` also matches slashes. A stage that ``builds_commit`` clones the checkout, so its pass
    would say nothing about uncommitted changes.
    """

    target: str
    variables: tuple[str, ...] = ()
    needs: tuple[str, ...] = ()
    unread: tuple[str, ...] = ()
    builds_commit: bool = False


class Turn(NamedTuple):
    """A minute or two of the search: a shell command, in which ``{seed}`` is the first of ``seeds`` new ones.

    A command without a seed would find nothing new the second time, so it runs once.
    """

    name: str
    command: str
    needs: tuple[str, ...] = ()
    seeds: int = 1


_PEERS = "etcd", peers.ETCD_3_7, peers.MINIO
_CONDA = *_PEERS, "micromamba"
_DISKS = "root", "/dev/fuse", "/dev/loop-control", "mkfs.ext4"

_PROSE = "docs/*", "*.md"
_PROSE_BUT_README = "docs/*", "bench/*.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md"
"""For a stage that builds a wheel, because the README is the wheel's description."""

RELEASE = (
    Stage("peers", unread=_PROSE),
    Stage("docs"),
    Stage("test-recorded", needs=_PEERS, unread=_PROSE),
    Stage("differential", ("PROGRAMS=30",), _PEERS, _PROSE),
    Stage("test-types", unread=_PROSE),
    Stage("test-upgrades", needs=_PEERS, unread=_PROSE),
    Stage("damage", ("ARGS=--trials 60",), unread=_PROSE),
    Stage("soak", ("ARGS=--minutes 3",), _PEERS, _PROSE),
    Stage("power-cuts", ("ARGS=--minutes 2",), _DISKS, _PROSE),
    Stage("test-compiled", ("ONLY=not long",), (*_PEERS, "cc")),
    Stage("test-guides", needs=(*_CONDA, "cc", "root"), builds_commit=True),
    Stage("test-browser", needs=(*_PEERS, "chromium"), unread=_PROSE),
    Stage("test-sanitized", needs=("gcc",), unread=_PROSE_BUT_README),
    Stage("test-artifacts", needs=(*_CONDA, "root", "debootstrap", "ip", peers.HELM), builds_commit=True),
)
"""The release check. The cheap stages come first, so that most faults show within minutes."""

PLATFORMS = (
    Stage("peers", unread=_PROSE),
    Stage("test-portable", needs=_PEERS),
    Stage("test-windows", needs=("wine", "micromamba")),
    Stage("test-long", ("ONLY=not interpreted",), _PEERS, builds_commit=True),
    Stage("test-arm64", needs=("qemu-aarch64", "apt-get", "micromamba"), unread=_PROSE),
    Stage("test-deb", needs=("root", "debootstrap", "ip")),
    Stage("test-machines", needs=("root", "debootstrap", "ip", "micromamba")),
    Stage("test-network", needs=(*_PEERS, "nft", "tc"), unread=_PROSE),
    Stage("test-kubernetes", needs=_CONDA),
    Stage("test-helm", needs=(*_CONDA, "root", peers.HELM)),
    Stage("ecosystem", needs=(*_CONDA, "go", "npm", "mvn", "cargo", "postgres", "nginx", "cc")),
    Stage(
        "test-hosts",
        needs=(*_CONDA, "root", "buildah", "debootstrap", "qemu-img", "qemu-system-x86_64", "ssh"),
    ),
)

LONG_RUNS = (
    Stage("test-stress", needs=_PEERS),
    Stage("test-browser-slow", needs=(*_PEERS, "chromium"), unread=_PROSE),
    Stage("slow", needs=_CONDA),
    Stage("sim-seeds", unread=_PROSE),
    Stage("sim-model", unread=_PROSE),
)
"""The part of the search that cannot be cut into turns. Each runs to its end, when ``--only`` names it."""

_SIM = ".venv/bin/python -m tests.sim --processes 2 --seeds {seed}..{last}"
_OPERATOR = ".venv/bin/python -m tests.sim.operator --processes 2 --seeds {seed}..{last}"
_PERMISSIONS = ".venv/bin/python -m tests.system.api.differential.auth --permissions --seeds {seed}-{last}"

TURNS = (
    Turn("simulator", _SIM, seeds=40),
    Turn("differential", "make differential PROGRAMS=20 SEED={seed}", _PEERS, seeds=20),
    Turn("damage", "make damage SEED={seed} ARGS='--trials 40'"),
    Turn("sim-repair", f"{_SIM} --repair", seeds=16),
    Turn("soak", "make soak SEED={seed} ARGS='--minutes 3'", _PEERS),
    Turn("sim-operator", _OPERATOR, seeds=12),
    Turn("power-cuts", "make power-cuts SEED={seed} ARGS='--minutes 2'", _DISKS),
    Turn("permissions", _PERMISSIONS, _PEERS, seeds=40),
    Turn("sim-paired", f"{_OPERATOR} --paired", seeds=8),
    Turn("sim-slow-links", f"{_SIM} --set link_bytes_per_second=125000", seeds=4),
    Turn("model-checker", ".venv/bin/python -m tests.sim.repair_model --events 2"),
)
