"""Earlier releases of Kvorum, and small data directories that they have written.

``python -m tests.system.upgrades.old_releases COMMIT`` writes ``data/COMMIT.tar.gz``. It has a folder
for each of LAYOUTS, with the data directory ``data``. The member was killed, so its last writes may be only
in the log.
"""

import io
import subprocess
import sys
import tarfile
import tempfile
from contextlib import closing, suppress
from pathlib import Path

from tests.support import peers, process
from tests.support.client import Client
from tests.support.process import Member, Program
from tests.system.operating.support import ask

FORMAT_1, FORMAT_2, FORMAT_3, FORMAT_4 = "7a0062afd", "02e3b546", "8ef10cb6", "dc0a3b7d"
LAST_OF_FORMAT_4 = "9dab658c"
FORMAT_5 = "7c70e279"
"""It is also the first release with self-repair."""
FIRST_WITH_HASHES = "c3410197"
"""It has format 5, too, and is the first whose members compare their histories by hashes."""
LAST_THAT_FOLLOWS = "5d9a5a87"
"""It has format 5, too, and is the last whose members follow a forced survivor although they have a log."""
LAST_OF_0_1 = "83130aeb"
"""It has format 5, too, and is the last build with the version 0.1.0."""
RELEASE_0_2 = "dd593412"
"""It has format 5, too."""
RELEASE_0_3 = "a1fb6031"
"""It has format 5, too, and is the last with the first layout of queues."""
LAST_RELEASE = "db506aac"
"""Version 0.4.0. It has format 5, too."""
LAYOUTS = ("own", "taken-over", "taken-over-wal-dir")
FLAGS = ("--enable-v2", "--snapshot-count=10", "--heartbeat-interval=10", "--election-timeout=100")
_ROOT = Path(__file__).parents[3]
_DATA = Path(__file__).with_name("data")
_KEYS = 12


def source_of(commit):
    """Return a folder with the package of a commit. Leaves out the running test if the history lacks it.

    All tests share it, because the first start of a member spends seconds on compiling it to bytecode.
    """
    folder = _ROOT / "dist" / "commits" / commit
    if not folder.exists():
        command = [peers.program("git"), "archive", commit, "src"]
        done = subprocess.run(command, cwd=_ROOT, capture_output=True, check=False)
        if done.returncode:
            peers.leave_out(f"no commit {commit} in the history")
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder.parent) as own:
            with tarfile.open(fileobj=io.BytesIO(done.stdout)) as archive:
                _extract(archive, "src", Path(own, "src"))
            with suppress(OSError):  # another worker was faster
                Path(own, "src").rename(folder)
    assert (folder / "kvorum").is_dir(), "otherwise the current code would run in its place"
    return folder


def release(commit):
    """Return the program of a commit."""
    code = "import sys; from kvorum.main import main; sys.exit(main())"
    return Program(commit, ("env", f"PYTHONPATH={source_of(commit)}", sys.executable, "-c", code))


def member_in(folder, layout):
    """Return a Kvorum member for the files in a folder. It is not started."""
    folder.mkdir(exist_ok=True)
    wal = [f"--wal-dir={folder / 'log'}"] if "wal-dir" in layout else []
    return Member(process.kvorum(), folder / "data", flags=(*FLAGS, *wal))


def unpack(commit, layout, folder):
    """Unpack the files of a release, and return a member for them."""
    with tarfile.open(_DATA / f"{commit}.tar.gz") as archive:
        _extract(archive, layout, folder)
    return member_in(folder, layout)


def _extract(archive, top, folder):
    for item in archive:
        if item.isfile() and Path(item.name).is_relative_to(top):
            path = folder / Path(item.name).relative_to(top)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(archive.extractfile(item).read())


def write(member, value):
    """Give some v2 keys and some v3 keys with a lease this value."""
    with Client(member.endpoint) as client:
        lease = client.grant(3600).ID
        for number in range(_KEYS):
            ask(member, f"/v2/keys/dir/{number}", b"value=" + value, "PUT")
            client.put(b"key%d" % number, value, lease=lease)


def read(member):
    """Return the value of the last ``write``, which all its keys must have."""
    with Client(member.endpoint) as client:
        values = {client.get(b"key%d" % number) for number in range(_KEYS)}
        assert sum(len(client.time_to_live(lease, keys=True).keys) for lease in client.leases()) == _KEYS
    nodes = ask(member, "/v2/keys/dir?quorum=true")["node"]["nodes"]
    assert len(nodes) == _KEYS
    (value,) = values | {node["value"].encode() for node in nodes}
    return value


def _record(commit, folder):
    program = release(commit)
    with tarfile.open(_DATA / f"{commit}.tar.gz", "w:gz") as archive:
        for layout in LAYOUTS:
            with closing(member_in(folder / layout, layout)) as member:
                member.program = program if layout == "own" else process.etcd()
                write(member.start(), b"first")
                member.stop()
                member.program = program
                write(member.start(), b"last")
                member.kill()
            for path in sorted(filter(Path.is_file, (folder / layout).rglob("*"))):
                content = path.read_bytes()
                if path.suffix in (".wal", ".tmp"):  # without most of the preallocated space
                    content = content[: (len(content.rstrip(b"\0")) // 4096 + 2) * 4096]
                item = tarfile.TarInfo(str(path.relative_to(folder)))
                item.size = len(content)
                archive.addfile(item, io.BytesIO(content))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        _record(sys.argv[1], Path(temporary))
