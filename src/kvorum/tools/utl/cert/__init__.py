"""``kvorumutl cert``: creates, lists and renews the TLS certificates of a cluster.

It works only on files. Members never sign anything, so the keys of the CAs can be kept off the cluster.
Only ``commands`` is imported at the start of the tool, because the other modules load ``cryptography``.
"""
