"""The console: web pages that show the data and the members of any etcd or Kvorum cluster.

The browser calls the console's process, and that process calls the cluster with ``kvorum.client``. It is
either the command ``kvorum console``, or a member has started it (``member/console.py``).

The process:
    command.py           the flags, and the start
    server.py            the routes, and the checks before them
    table.py             the name and the function of each call
    clusters.py          a cluster that the console shows
    calls.py             the JSON of calls, answers and errors
    streams.py           the lines of a stream, with signs of life
    logins.py            one client for each user that has logged in
    tickets.py           tickets, with which a write runs at most once
    limits.py            the bounds, with their reasons
    static/              the pages: ES modules that the browser runs as they are; app.js is the first

For several pages:
    scan.py              a large range, read in slices
    txn_limits.py        the largest transaction that a cluster accepts
    revisions.py         the oldest and the current revision
    polling.py           streams of repeated reads, for data without a watch

Keys:
    keys.py              branches of the tree, values, writes
    changes.py           the stream that keeps the tree up to date
    audit.py             who has changed keys, from the audit logs
    history.py           the versions of a key
    revision_times.py    the times of revisions, and the revision at a time
    values.py            Kubernetes objects in lists, and the editor's check of YAML
    yaml_text.py         the parser and formatter for that check
    selection.py         selected keys and branches, and their export
    bulk_plan.py         previews of changes to many keys
    bulk_write.py        the transactions of these changes

Search, Deleted keys, Watch:
    search.py            the search in keys and values
    deleted.py           the deleted keys in the history
    events.py            the stream of the watch page

Transaction, v2 keys:
    transaction.py       the builder's transactions
    transaction_code.py  the same transactions as etcdctl, Python and Go
    v2_keys.py           keys and directories of the v2 API
    v2_client.py         the requests and errors of that API

Leases, Locks:
    leases.py            leases and their keys
    locks.py             the queues of locks and elections

Members, Raft, Charts, Users:
    members.py           the members and their status
    upkeep.py            membership, compaction, defragmentation, alarms, snapshots
    raft.py              what Raft does on all members, as one stream
    raft_events.py       the events of that stream
    simulator.py         a run of the simulator, as the same events
    charts.py            the stream of points for the charts
    slow.py              the recent slow requests
    doctor.py            the findings of kvorumctl doctor
    readings.py          rates and durations from samples or from /metrics
    users.py             users, roles and permissions
"""

from typing import Final

ROOT: Final = "/console/"
LOGIN_HEADER: Final = "Console-Login"
TICKET_HEADER: Final = "Console-Ticket"
BROWSER_HEADER: Final = "x-forwarded-for"
"""The browser's address in a request that a member has relayed, and in the calls that it causes."""
SCHEME_HEADER: Final = "X-Forwarded-Proto"
CONSOLE_FIELD: Final = ("kvorum-console", "1")
"""The header of all calls to members. They count these calls apart (``api/load/observer.py``)."""
HOST_HEADER: Final = "X-Forwarded-Host"
"""The browser's ``Host`` in a request that a member has relayed."""
