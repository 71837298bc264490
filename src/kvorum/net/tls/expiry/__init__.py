"""When the certificates in use expire, and the warnings about that.

    dates.py                which certificates of a file matter, and when each is due for renewal
    connected_clients.py    the certificates of the open connections
    monitor.py              the metrics and problems

Deliberately not here: refusing an expired certificate (``trust/chain_link.py``), and renewing it.
"""
