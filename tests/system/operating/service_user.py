"""Runs a member as an unprivileged user, although Python or the checkout may be in root's home."""

import shlex
import sys
from pathlib import Path

from tests.support import peers, process

USER = 12345


def as_service(scratch):
    """Return Kvorum in a mount namespace, where a closed folder shows only the parts that it needs."""
    paths = Path(sys.base_prefix), Path(sys.prefix), Path(__file__).parents[3]
    needed = {*paths, *map(Path.resolve, paths)}  # a link to Python may be in a closed folder as well
    binds, covers = [], {}
    for path in sorted(path for path in needed if needed.isdisjoint(path.parents)):
        if closed := [folder for folder in path.parents if not folder.stat().st_mode & 1]:
            place = covers.setdefault(closed[-1], scratch / f"cover{len(covers)}") / path.relative_to(
                closed[-1]
            )
            binds += [("mkdir", "-p", place), ("mount", "--bind", path, place)]
    binds += [("mount", "--rbind", cover, folder) for folder, cover in covers.items()]
    script = " && ".join(["umask 022", *(shlex.join(map(str, words)) for words in binds), 'exec "$@"'])
    user = peers.program("setpriv"), f"--reuid={USER}", f"--regid={USER}", "--clear-groups"
    return process.Program(
        "service", ("unshare", "-m", "sh", "-c", script, "sh", *user, *process.kvorum().command)
    )
