"""``kvorumutl cert``: creates, lists, renews and rotates the TLS certificates of a cluster.

It changes only files. Members never sign anything, so the keys of the CAs can be kept off the cluster.
Only ``commands`` is imported at the start of the tool, because the other modules load ``cryptography``.
"""
