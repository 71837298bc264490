"""The DNS records and the messages in docs/operating/discovery.md are right.

``tests/system/operating/test_docs.py`` runs the page's commands.
"""

import asyncio
from typing import Final

import pytest

from kvorum.base.urls import Url
from kvorum.cluster.discovery import errors
from kvorum.cluster.discovery.srv import MemberLookup, Resolver, client_endpoints
from tests.support.servers.dns_server import DnsServer, Zone
from tests.system.docs.pages import blocks, page

PAGE: Final = "docs/operating/discovery.md"


@pytest.mark.long
def test_the_records_name_the_members_and_the_endpoints() -> None:
    (shown,) = (block.text for block in blocks(page(PAGE)) if block.language == "dns")
    zone: Zone = {f"host{number}.example.com.": {"A": [[f"127.0.0.{number}"]]} for number in (1, 2, 3)}
    for line in shown.splitlines():
        name, _, _, kind, *values = line.split()
        zone.setdefault(name, {}).setdefault(kind, []).append(list(values))
    with DnsServer(zone) as server:
        names = Resolver(server.environment)
        lookup = MemberLookup(names, "example.com", "me", [Url("http", "127.0.0.2:2380")])
        nodes = asyncio.run(lookup.look("etcd-server", "http")).nodes
        endpoints = asyncio.run(client_endpoints(names, "example.com", ""))
    assert len(nodes) == 3
    assert "me=http://host2.example.com:2380" in nodes
    assert sorted(endpoints) == [f"http://host{number}.example.com.:2379" for number in (1, 2, 3)]


def test_the_page_lists_the_errors() -> None:
    text = page(PAGE)
    for error in (
        errors.SizeNotFoundError(),
        errors.BadSizeError(),
        errors.BadEndpointError(),
        errors.DuplicateIdError(),
        errors.DuplicateNameError(),
        errors.FullClusterError(()),
    ):
        assert f"| `{error.reason}` |" in text
