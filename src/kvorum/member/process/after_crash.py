"""Prints the damage, if any, that explains an embedded member's exit status, given its data directory."""

import os
import sys

from kvorum.server.crashes import CRASHES
from kvorum.storage.layout import DATABASE_FILE, MEMBER
from kvorum.storage.mvcc.lmdb.walk import proven_damage

if __name__ == "__main__" and int(sys.argv[1]) in CRASHES:
    damage = proven_damage(os.path.join(sys.argv[2], MEMBER, "snap", DATABASE_FILE))
    sys.stdout.buffer.write(os.fsencode(str(damage or "")))
