"""How often members exchange their statuses."""

import asyncio
import json
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from kvorum.member.integrity.exchange import StatusExchange
from kvorum.member.integrity.status import FOREIGN
from tests.member.integrity.situations import empty, runs, url
from tests.member.test_idle_cost import Counting


class Network:
    """Two members, whose requests reach each other at once."""

    def __init__(self):
        self.requests, self.computed, self.heard, self.hanging = 0, 0, [], set()
        self.statuses = {url("a"): runs("a", "a", joins_as=1), url("b"): runs("b", "a", joins_as=2)}
        self.exchanges = {address: self._exchange(address) for address in self.statuses}

    def _exchange(self, address):
        exchange = StatusExchange(self, 1, own=partial(self._own, address), is_removed=lambda _: False)
        exchange.heard = lambda _own, peer: self.heard.append(peer)
        return exchange

    def _own(self, address):
        self.computed += 1
        return self.statuses[address]

    async def post(self, address, _path, body, **_options):
        self.requests += 1
        if address in self.hanging:
            raise TimeoutError
        return self.exchanges[address].answer(SimpleNamespace(body=body))

    def put(self, host, status):
        self.statuses[url(host)] = status
        self.exchanges[url(host)] = self._exchange(url(host))

    def survey(self, asker, hosts):
        """Return the names of those that respond."""
        responses = asyncio.run(self.exchanges[url(asker)].survey([(url(host),) for host in hosts]))
        return sorted(status.name for status in responses.statuses)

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


def share(network, name):
    return asyncio.run(network.exchanges[url(name)].share_promises(network.statuses[url(name)]))


def test_one_request_tells_both_members_the_promises_while_their_logs_grow():
    network = Network()
    network.requests_in(2)
    for index in range(1000, 1005):
        network.requests = network.computed = 0
        network.heard.clear()
        for address, status in network.statuses.items():
            promise = status.promise._replace(committed=index)
            network.statuses[address] = replace(status, last_index=index, promise=promise)
        assert [share(network, name) for name in "ab"] == [True, True]
        assert network.requests == 1
        assert network.computed == 2, "each member computes its status once, for the message that it receives"
        assert {one.address: one.committed for one in network.heard} == {url("a"): index, url("b"): index}


@pytest.mark.parametrize("change", [{"is_damaged": True}, {"run": 77}, {"last_index": 0}, {"marks": ()}])
def test_any_other_change_needs_a_survey_by_both(change):
    network = Network()
    network.requests_in(2)
    network.statuses[url("b")] = replace(network.statuses[url("b")], **change)
    assert not share(network, "b")
    asyncio.run(network.exchanges[url("b")].survey([(url("a"),)]))
    assert not share(network, "a")


def grow(network, name, index):
    status = network.statuses[url(name)]
    promise = status.promise._replace(committed=index)
    network.statuses[url(name)] = replace(status, last_index=index, promise=promise)
    return network.statuses[url(name)]


@pytest.mark.parametrize("check_seconds", [0, 0.5])
def test_a_lagging_member_tells_its_promise_within_an_election_timeout(check_seconds):
    network, selector = Network(), Counting()
    network.requests_in(2)
    first, lagging = (network.exchanges[url(name)] for name in "ab")

    async def seconds_until_told():
        began, selector.is_skipping = selector.now, True
        await first.share_promises(grow(network, "a", 1000))
        own = grow(network, "b", 1000)
        await asyncio.sleep(0.9)
        await lagging.share_promises(own)
        await asyncio.sleep(check_seconds)
        await lagging.rest()
        network.heard.clear()
        await lagging.share_promises(own)
        assert {one.address: one.committed for one in network.heard}[url("b")] == 1000
        return selector.now - began

    with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(selector)) as runner:
        runner.get_loop().time = lambda: selector.now
        assert runner.run(seconds_until_told()) == pytest.approx(max(1, 0.9 + check_seconds), abs=0.03)


def test_a_check_waits_only_once_for_a_peer_that_hangs():
    network = Network()
    network.requests_in(2)
    network.requests, network.hanging = 0, {url("b")}
    grow(network, "a", 1000)
    assert not share(network, "a")
    survey = partial(network.exchanges[url("a")].survey, [(url("b"),)])
    assert asyncio.run(survey()).silent == {(url("b"),): "no response in time"}
    assert network.requests == 1
    network.hanging.clear()
    assert not asyncio.run(survey()).silent


def test_a_status_without_a_run_is_never_evidence():
    """Early builds send one. It lacks most fields, whose defaults would claim intact files."""
    network = Network()
    early = network.statuses[url("b")] = replace(network.statuses[url("b")], run=0)
    network.exchanges[url("a")].answer(SimpleNamespace(body=early.encode()))
    assert not network.heard

    async def members(*_arguments, **_options):
        body = json.dumps([member.fields() for member in early.members]).encode()
        return SimpleNamespace(body=body, header=lambda _name: f"{early.cluster_id:x}")

    network.get = members
    assert asyncio.run(network.exchanges[url("a")].ask([url("b")])).state == FOREIGN


def led_to_another_cluster():
    """Return a network in which the empty member x has learned of a and b through the address y."""
    network = Network()
    network.put("c", runs("c", "a", joins_as=3))
    network.put("x", empty("x", joins_as=4))
    network.exchanges[url("y")] = network.exchanges[url("a")]
    assert [network.survey("x", "y") for _ in range(2)][-1] == ["a", "b", "c"]
    return network


def test_a_cluster_that_was_found_through_a_wrong_address_is_forgotten():
    network = led_to_another_cluster()
    network.put("y", empty("y", joins_as=5))
    assert [network.survey("x", "y") for _ in range(2)][-1] == ["y"]


def test_a_cluster_is_not_forgotten_while_the_address_is_silent():
    network = led_to_another_cluster()
    network.hanging = {url("y")}
    assert [network.survey("x", "y") for _ in range(3)][-1] == ["a", "b", "c"]


def test_nor_if_it_lists_a_member_that_has_been_emptied():
    network = led_to_another_cluster()
    network.put("a", empty("a", joins_as=5))
    assert [network.survey("x", "a") for _ in range(3)][-1] == ["a", "b", "c"]


@pytest.mark.parametrize("is_silent", [False, True])
def test_an_address_is_an_alias_only_while_it_leads_to_the_member_itself(is_silent):
    network = Network()
    network.put("x", empty("x", joins_as=4))
    own = network.exchanges[url("y")] = network.exchanges[url("x")]
    network.survey("x", "y")
    assert list(own.aliases) == [url("y")]
    network.put("y", empty("y", joins_as=5))
    network.hanging = {url("y")} if is_silent else set()
    network.survey("x", "y")
    assert not own.aliases


def test_a_survey_ends_soon_after_the_responses_that_are_enough():
    network, selector = Network(), Counting()
    network.put("c", runs("c", "a", joins_as=3))
    delays, post = {url("a"): 0.3, url("b"): 0.35, url("y"): 1, url("z"): 1}, network.post

    async def delayed(address, *arguments, **options):
        await asyncio.sleep(delays[address])
        return await post(address, *arguments, **options)

    async def survey():
        began, selector.is_skipping, network.post = selector.now, True, delayed
        found = await network.exchanges[url("c")].survey(
            [(one,) for one in delays], lambda some: some.statuses
        )
        assert [one.name for one in found.statuses] == ["a", "b"], "a slightly slower witness is heard"
        assert list(found.silent) == [(url("y"),), (url("z"),)]
        return selector.now - began

    with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(selector)) as runner:
        runner.get_loop().time = lambda: selector.now
        assert runner.run(survey()) == pytest.approx(0.4, abs=0.02)
