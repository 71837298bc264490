"""The hash of a whole database, which members calculate only in steps."""

from contextlib import closing

from kvorum.storage.mvcc.store import Store


def whole_hash(store: Store) -> int:
    with closing(store.hash_job()) as job:
        while not job.step():
            pass
        return job.result
