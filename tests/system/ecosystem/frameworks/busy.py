"""A WSGI application whose client is busy in the master whenever uWSGI forks a worker."""

import os

from coordination import config, etcd

etcd.on_change("config/busy", lambda event: etcd.put("config/busy", ""))
etcd.put("config/busy", "")


def application(environment, respond):
    respond("200 OK", [])
    return [f"{os.getpid()} {config['greeting']}".encode()]
