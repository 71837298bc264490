"""Network partitions, made with the failpoint of ``kvorum.embed``. Clients still reach every member."""

from contextlib import closing
from functools import partial
from http.client import HTTPConnection

from tests.support.ports import free_port
from tests.support.process import Program, kvorum
from tests.system.verdicts.accidents import settle
from tests.system.verdicts.site import Site


def cut_off(site, count=1, form=Site.form):
    """Cut all links of ``count`` members, beginning with the leader."""
    addresses = [f"127.0.0.1:{free_port()}" for _ in range(3)]
    commands = [("env", f"GOFAIL_HTTP={one}", *kvorum().command) for one in addresses]
    members = form(site, [partial(Program, "kvorum", one) for one in commands])

    def isolate(*apart):
        for member, address in zip(site.members, addresses, strict=True):
            others = [one for one in members if one is not member and (one in apart or member in apart)]
            _set_unreachable(address, others)

    isolate(*members[:count])
    settle()
    if count == 1:
        site.write(*members[1:])
    site.if_advised("(check|repair) (the|its) (network|firewalls)|its peers reach it", isolate, "before")


def _set_unreachable(address, members):
    peers = ",".join(f"127.0.0.1:{one.peer_port}" for one in members)
    with closing(HTTPConnection(address, timeout=20)) as connection:
        connection.request("PUT", "/peerUnreachable", f'return("{peers}")' if peers else "off")
        response = connection.getresponse()
        assert response.status == 204, response.read()
