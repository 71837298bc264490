"""``kvorumctl``: a command line client for etcd and Kvorum clusters, used like ``etcdctl``.

It calls members through ``kvorum.client``. This package may import that, ``proto``, ``discovery``, the error
texts and small modules such as ``golang`` and ``duration``, but no package of the server.

Commands, flags, ``ETCDCTL_*`` variables, output and exit codes are those of etcdctl 3.7.
"""
