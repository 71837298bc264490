"""The interface of python-etcd3 0.12 and of its main branch, on Kvorum's client and without grpcio.

    from kvorum import etcd3

    etcd = etcd3.client()
    etcd.put("greeting", "hello")
    value, metadata = etcd.get("greeting")

The modules with names from python-etcd3 are public. These are not:

    base_client.py endpoints, the login, failover, and which exception a status becomes
    transport.py   the channel through which stubs call ``kvorum.client``
    options.py     what ``host``, the certificates and ``grpc_options`` mean
    messages.py    the request of a read, built from the arguments of the client's methods
    extending.py   private names of python-etcd3 that programs use, such as the builders of requests
    record.py      the repr of results and operations
    source.py      the watch of ``kvorum.client`` below each watch
"""

import sys
from importlib import import_module
lazy from pkgutil import walk_packages

from kvorum.etcd3 import etcdrpc, events, exceptions, leases, locks, members, transactions, utils, watch
from kvorum.etcd3.client import Endpoint, Etcd3Client, MultiEndpointEtcd3Client, Transactions, client
from kvorum.etcd3.exceptions import Etcd3Exception, RpcError, StatusCode
from kvorum.etcd3.leases import Lease
from kvorum.etcd3.locks import Lock
from kvorum.etcd3.members import Member

__version__ = "0.12.0"
"""The version of the interface, for programs that check it."""

__all__ = [
    "Endpoint", "Etcd3Client", "Etcd3Exception", "Lease", "Lock", "Member", "MultiEndpointEtcd3Client",
    "RpcError", "StatusCode", "Transactions", "client", "etcdrpc", "events", "exceptions", "install_as_etcd3",
    "leases", "locks", "members", "transactions", "utils", "watch",
]  # fmt: skip

# If the program makes all imports lazy, a later import of the module ``client`` would replace the function.
client = client


def install_as_etcd3() -> None:
    """Make ``import etcd3`` return this package in this process, for libraries that cannot be changed.

    Each module gets the second name, too. Otherwise ``import etcd3.exceptions`` would load that module again,
    and ``except`` clauses would wait for classes that are never raised.

    Raises:
        RuntimeError: The program has imported python-etcd3 already.
    """
    if sys.modules.get("etcd3") not in (None, sys.modules[__name__]):
        raise RuntimeError("another etcd3 is imported already; call install_as_etcd3() before other imports")
    for name in (__name__, *(module.name for module in walk_packages(__path__, f"{__name__}."))):
        sys.modules[name.removeprefix("kvorum.")] = import_module(name)
