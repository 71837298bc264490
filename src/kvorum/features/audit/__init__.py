"""The audit log (``--audit-log``): a JSON line for each change, login, refusal and administrative call.

The member that a client has called writes the line.

    calls.py       the interceptor, and the lines of gRPC calls, also of the JSON gateway and the console
    subjects.py    what a gRPC request is about; it never returns values, passwords or tokens
    routes.py      the lines of HTTP requests: the v2 API and the discovery service
    lines.py       the JSON of callers and keys
    file.py        collects lines, and writes them in a thread
    search.py      ``kvorumpb.Audit``, which finds the newest lines about some keys
"""
