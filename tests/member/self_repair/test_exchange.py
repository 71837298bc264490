"""How often members exchange their statuses."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

from kvorum.member.self_repair.exchange import StatusExchange
from tests.member.self_repair.test_planner import runs, url


class Network:
    """Two members, whose requests reach each other at once."""

    def __init__(self):
        self.requests = 0
        self.statuses = {url("a"): runs("a", "a", joins_as=1), url("b"): runs("b", "a", joins_as=2)}
        self.exchanges = {address: self._exchange(address) for address in self.statuses}

    def _exchange(self, address):
        return StatusExchange(
            self, 1, own=lambda: self.statuses[address], is_removed=lambda _: False, heard=id
        )

    async def post(self, address, _path, body, **_options):
        self.requests += 1
        return self.exchanges[address].answer(SimpleNamespace(body=body))

    def requests_in(self, rounds):
        self.requests = 0
        for asker, asked in ["ba", "ab"] * rounds:
            asyncio.run(self.exchanges[url(asker)].survey([(url(asked),)]))
        return self.requests


def test_idle_members_ask_seldom_but_learn_of_a_change_at_once():
    network = Network()
    network.requests_in(2)
    assert network.requests_in(30) == 6

    network.statuses[url("b")] = replace(network.statuses[url("b")], is_damaged=True)
    network.requests_in(1)
    assert network.exchanges[url("a")].last.statuses[0].is_damaged
    assert network.requests_in(5) == 10
