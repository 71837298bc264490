"""Members with an archive, and what it holds."""

import json
import re
import subprocess
import sys
from pathlib import Path
from urllib.request import urlopen

from kvorum.features.archive.catalogue import read_timelines
from kvorum.features.archive.errors import ArchiveError
from kvorum.features.archive.names import hashes_in
from tests.support.waiting import wait_until


def archiving(url, *more):
    """Return the flags of a member that uploads often."""
    return [f"--archive-url={url}", "--archive-max-lag=250ms", *more]


def metric(member, name):
    with urlopen(f"{member.url}/metrics", timeout=60) as response:
        return float(re.search(rf"^kvorum_archive_{name} (\S+)", response.read().decode(), re.MULTILINE)[1])


def wait_archived(url, revision, timelines=1):
    """Wait until the archive has so many timelines, and one of them can restore this revision as its end."""

    def has_it():
        try:
            found = read_timelines(str(url))
        except ArchiveError:
            return None
        ended = [each for each in found if each.is_complete and each.end.revision == revision]
        return ended[-1] if ended and len(found) == timelines else None

    return wait_until(has_it, f"revision {revision} is archived", poll_seconds=0.05)


def wait_hashed(url, revision):
    """Wait until the archive ends at this revision, and has a hash of its last change."""

    def has_it():
        timeline = wait_archived(url, revision)
        return any(each.position.mark == timeline.end.mark for each in hashes_in(timeline.listed))

    wait_until(has_it, f"revision {revision} is hashed", poll_seconds=0.05)


def restored_hash(kvorumutl, url, folder, *target):
    """Restore into a new folder, and return the revision and the hash of its keys."""
    done = kvorumutl("archive", "restore", url, "--data-dir", folder, "--bump-revision=0", *target)
    assert done.status == 0, done.stderr
    found = json.loads(kvorumutl("hashkv", folder, "-w", "json").stdout)
    return found["hashRevision"], found["hash"]


def restore_member(kvorumutl, url, member, *target):
    flags = [
        "--name",
        member.name,
        "--initial-cluster",
        member.initial_cluster,
        "--data-dir",
        member.data_dir,
    ]
    done = kvorumutl(
        "archive", "restore", url, *flags, "--initial-advertise-peer-urls", member.peer_url, *target
    )
    assert done.status == 0, done.stderr


def interruptible(*words):
    """Start kvorumutl so that it obeys SIGINT, which a shell ignores for its background jobs."""
    code = (
        "import signal, sys, kvorum.tools.utl.main as tool;"
        " signal.signal(signal.SIGINT, signal.default_int_handler); sys.exit(tool.main())"
    )
    return subprocess.Popen([sys.executable, "-c", code, *words], stderr=subprocess.PIPE, text=True)


def contents(folder):
    """Return all files below a folder."""
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def unpack_sample(version, folder):
    """Unpack the files that a member has once written in this format, and return the folder."""
    folder.mkdir()
    subprocess.run(
        ["tar", "xf", Path(__file__).with_name(f"format-{version}.tar.gz")], cwd=folder, check=True
    )
    return folder


def check_listings(store):
    """Check that a listing may begin at a folder, at a file, or between files, whatever their ages are."""
    names = ["blocks/1-ab/0", "blocks/1-hash", "changes/h1/10-a", "changes/h1/20-a", "changes/h3/30-a"]
    names.append("snapshots/1")
    for name in reversed(names):
        store.put(f"timeline/{name}", b"x")
    store.put("timeline2/snapshots/2", b"x")
    assert sorted(store.folders()) == ["timeline", "timeline2"]
    folders = ["blocks", "changes", "changes/", "changes/h1", "snapshots"]
    for start in ("", *folders, *names, "changes/h1/20", "changes/h2/25", "changes/h4/50"):
        assert store.names("timeline", start) == [name for name in names if name > start], start
