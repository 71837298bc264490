"""``kvorum console``: web pages that show the keys and members of any etcd or Kvorum cluster.

The browser calls this process, and this process calls the cluster with ``kvorum.client``.

    command.py     the flags, and the start
    server.py      the routes, and the checks before them
    table.py       the name and the function of each call
    clusters.py    a cluster that the console shows
    calls.py       the JSON of calls, answers and errors
    logins.py      one client for each user that has logged in
    keys.py        branches of the tree, values, history, writes
    changes.py     the stream of changes that keeps a page up to date
    scan.py        reads a large range in slices
    revisions.py   the oldest and the current revision
    members.py     the members and their status
    inspect.py     calls of the service that only members of Kvorum have
    revision_times.py  the revision at a time
    static/        the pages: ES modules that the browser runs as they are; app.js is the first
"""
