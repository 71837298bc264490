"""Clusters in which nothing is wrong, in the setups that could mislead doctor."""

import subprocess
from contextlib import suppress
from functools import partial

import grpc

from tests.support import peers
from tests.support.certificates import DAY, Authority
from tests.support.cluster import Cluster
from tests.support.ports import free_port
from tests.support.process import clean_environment, kvorum
from tests.support.waiting import wait_until
from tests.system.verdicts.site import Site
from tests.system.verdicts.truth import contents, watch


def use_tls(site):
    """Require certificates at all ports. Returns the authority, and the certificates of root and app."""
    authority = Authority(site.directory, ends=900 * DAY)
    own, root, app = (
        authority.issue(name, common_name=name, ends=300 * DAY) for name in ("m", "root", "app")
    )
    files = f"cert-file={own.cert}", f"key-file={own.key}", f"trusted-ca-file={authority.path}"
    flags = [f"--{port}{flag}" for port in ("", "peer-") for flag in (*files, "client-cert-auth")]
    site.credentials, site.ctl_flags = authority.credentials(root), authority.ctl_flags(root)
    site.cluster = Cluster(site.directory, flags, credentials=site.credentials)
    return authority, root, app


def secured(site, user):
    """Use TLS and authentication. The common name of a client's certificate is its user."""
    authority, root, app = use_tls(site)
    leader, *_ = site.form()
    commands = ["user add root --no-password"]
    if user == "app":
        commands += ["user add app --no-password", "role add app", "user grant-role app app"]
        commands += ["role grant-permission app readwrite app/ --prefix"]
    for command in (*commands, "auth enable"):
        site.ctl(leader, *command.split())
    site.ctl_flags = authority.ctl_flags(app if user == "app" else root)


def with_learner(site):
    site.form()
    site.cluster.join(kvorum(), learner=True)


def one_endpoint(site):
    site.endpoints = [site.form()[-1].endpoint]


def behind_proxy(site, kind, stage=Site.form, program=kvorum):
    stage(site)
    front = f"127.0.0.1:{free_port()}"
    flags = [f"--endpoints={','.join(site.given)}", f"--listen-addr={front}"]
    flags += [f"--advertise-client-url={front}"] * (kind == "grpc-proxy")
    _put_in_front(site, front, [*program().command, kind, "start", *flags])


def behind_balancer(site, stage=Site.form):
    stage(site)
    front = f"127.0.0.1:{free_port()}"
    lines = ["global", "maxconn 200", "listen members", "mode tcp", "balance roundrobin", f"bind {front}"]
    lines += [f"server {one.name} {one.endpoint}" for one in site.members]
    (site.directory / "haproxy.cfg").write_text("\n".join([*lines, ""]))
    _put_in_front(site, front, [peers.program("haproxy"), "-db", "-f", "haproxy.cfg"])
    site.if_advised("doctor with the address of each", site.endpoints.clear)


def _put_in_front(site, front, command):
    log = site.enter_context((site.directory / "front.log").open("w"))
    running = subprocess.Popen(command, cwd=site.directory, env=clean_environment(), stdout=log, stderr=log)
    site.callback(site.enter_context(running).kill)
    site.endpoints = [front]

    def read():
        with suppress(grpc.RpcError):
            return contents(site, front)

    wait_until(read, "a read through the proxy", 60, 0.2)


def under_load(site, program=kvorum):
    def work(client):
        responses = watch(client, [b"other"])
        next(responses)
        client.get(site.put(client))
        responses.cancel()

    for member in site.form([program] * 3):
        client = site.enter_context(site.client(member.endpoint))
        site.keep_doing(partial(work, client))
    site.keep_doing(lambda: client.compact(client.put(b"other", b"").header.revision - 5), 0.3)
    wait_until(lambda: len(site.acknowledged) > 100, "the load", 60)


def after_rolling_restart(site, program=kvorum):
    under_load(site, program)
    for member in site.members:
        site.restart(member)
        site.write(member)
