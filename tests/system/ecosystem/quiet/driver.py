"""The driver of the Python library that the argument names, as ``libraries.py`` describes."""

import importlib
import os
import sys
import threading
import time
from urllib.parse import urlsplit

_TTL = 90


def _say(text):
    os.write(1, f"{text}\n".encode())


def _repeat(name, work, seconds):
    def loop():
        while True:
            try:
                work()
                time.sleep(seconds)
            except Exception as error:
                _say(f"broken {name}: {error!r}")
                time.sleep(1)

    threading.Thread(target=loop, daemon=True).start()


class _KvorumClient:
    def __init__(self, module, urls, login):
        self.client = module.Client(urls, **login)

    def put(self, key, value):
        self.client.put(key, value)

    def get(self, key, _):
        return self.client.get(key).text

    def watch(self, key, _):
        threading.Thread(target=self.follow, args=[key], daemon=True).start()

    def follow(self, key):
        with self.client.watch(key, start_revision=1) as events:
            for event in events:
                _say(event.value.decode())

    def lease(self, key, value):
        self.held = self.client.lease(_TTL)
        self.held.grant()
        self.client.put(key, value, lease=self.held)


class _KvorumEtcd3(_KvorumClient):
    next_revision = 1

    def __init__(self, module, urls, login):
        self.client = module.client([urlsplit(url).netloc for url in urls], **login)

    def get(self, key, _):
        return self.client.get(key)[0].decode()

    def follow(self, key):
        for event in self.client.watch(key, start_revision=self.next_revision)[0]:
            _say(event.value.decode())
            self.next_revision = event.mod_revision + 1

    def lease(self, key, value):
        lease = self.client.lease(_TTL)
        self.client.put(key, value, lease=lease)
        _repeat("lease", lease.refresh, _TTL / 3)


class _Etcd3(_KvorumEtcd3):
    """python-etcd3 uses one member, and leaves it to its users to begin a watch again."""

    def __init__(self, module, urls, login):
        own_connection = [("grpc.use_local_subchannel_pool", 1)]
        self.client = module.client(
            "127.0.0.1", urlsplit(urls[0]).port, timeout=20, grpc_options=own_connection, **login
        )
        # gRPC sends call credentials only over TLS. The library also puts the token into the metadata.
        self.client.call_credentials = self.client.watcher._credentials = None

    def watch(self, key, _):
        _repeat("watch", lambda: self.follow(key), 1)


def _main(library):
    kind = {"kvorum.client": _KvorumClient, "kvorum.etcd3": _KvorumEtcd3, "etcd3": _Etcd3}[library]
    clients = {}
    for name, verb, key, value in map(str.split, sys.stdin):
        try:
            if verb == "connect":
                login = {} if value == "-" else {"user": "root", "password": value}
                clients[name] = kind(importlib.import_module(library), key.split(","), login)
                _say("ok ")
            else:
                _say(f"ok {getattr(clients[name], verb)(key, value) or ''}")
        except Exception as error:
            _say(f"error {error!r}")


if __name__ == "__main__":
    _main(sys.argv[1])
