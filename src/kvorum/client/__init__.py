"""A client for etcd and Kvorum, without any other library for gRPC.

    from kvorum.client import Client

    with Client("localhost:2379") as etcd:
        etcd.put("greeting", "hello")

``Client`` is for ordinary programs, and ``AsyncClient`` for asyncio. They have the same methods.

    public.py         the names above and below, which are imported when the first of them is used
    asynchronous.py   AsyncClient, which adds the recipes to its base class
    core.py           that class: keys, transactions, watches and leases. Recipes import only this client
    blocking/         Client, which scripts/blocking_client.py writes from AsyncClient
    keys.py           ranges of keys
    namespace.py      a prefix for all keys, also for the gRPC proxy
    operations.py     the parts of a transaction
    expiry.py         keys and leases that are not renewed
    mistakes.py       errors for arguments that are probably wrong
    results.py        what calls return
    errors.py         what they raise
    watch.py, lease.py, admin.py
                      the other calls
    subscription.py   watches with callbacks
    recipes/          locks, elections, queues and the like, made of these calls
    threads/          the thread of Client, and what happens after a fork
    transport/        authentication, the choice of a member, retries and connections
"""

from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kvorum.client.public import *  # noqa: F403 - its ``__all__`` has the names
else:  # a type checker that sees this function accepts every misspelt name

    def __getattr__(name: str) -> object:
        """Return a public name (PEP 562), so that importing one module does not import all of them."""
        if (name.startswith("__") and name != "__all__") or find_spec(f"{__name__}.{name}") is not None:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        found = getattr(import_module(f"{__name__}.public"), name)
        globals()[name] = found  # ``find_spec`` asks the file system, which is too slow for each use
        return found


def __dir__() -> list[str]:
    return sorted({*globals(), *import_module(f"{__name__}.public").__all__})
