"""Measures a state with clients on grpcio, which share no code with doctor."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import grpc
import psutil

from kvorum.proto import rpc_pb2 as pb
from tests.system.verdicts.site import CALL_SECONDS, PREFIX, PREFIX_END


class Truth(NamedTuple):
    failures: list[str]
    risks: list[str]


def measure(site):
    """Write, watch and hold a lease at each endpoint and member, and then read all keys from each."""
    endpoints = list(dict.fromkeys([*site.given, *(one.endpoint for one in site.members)]))
    with ThreadPoolExecutor(len(endpoints)) as pool:
        learners = list(pool.map(partial(_is_learner, site), endpoints))
        endpoints = [one for one, is_learner in zip(endpoints, learners, strict=True) if not is_learner]
        earlier = set(site.acknowledged)
        used = list(pool.map(lambda one: _failure(one, partial(_use, site, one)), endpoints))
        expected = site.acknowledged - earlier
        read = list(pool.map(lambda one: _failure(one, partial(_read, site, one, expected)), endpoints))
    failures = [first or second for first, second in zip(used, read, strict=True)]
    working = [one for one, failure in zip(endpoints, failures, strict=True) if not failure]
    if len({frozenset(contents(site, one) & earlier) for one in working}) > 1:
        failures.append("the endpoints return different keys")
    failures += [_failure(name, work) for name, work in site.applications.items()]
    risks = [_failure(one, partial(contents, site, one)) for one in site.unused]
    risks += [*_replaced_files(site), *(_membership(site, working[-1]) if working else ())]
    return Truth(list(filter(None, failures)), list(filter(None, risks)))


def contents(site, endpoint):
    with site.client(endpoint) as client:
        return {(kv.key, kv.value) for kv in client.range(PREFIX, PREFIX_END).kvs}


def watch(client, keys, seconds=CALL_SECONDS):
    """Return the responses of a new stream with a watch for each prefix."""
    stub = client.channel.stream_stream(
        "/etcdserverpb.Watch/Watch", pb.WatchRequest.SerializeToString, pb.WatchResponse.FromString
    )
    ended = threading.Event()

    def requests():
        yield from (pb.WatchRequest(create_request={"key": key, "range_end": key + b"\xff"}) for key in keys)
        ended.wait()  # a proxy ends the stream together with its requests

    responses = stub(requests(), timeout=seconds)
    responses.add_done_callback(lambda _: ended.set())
    return responses


def _failure(name, work):
    try:
        work()
    except grpc.RpcError as error:
        return f"{name}: {error.details()[:70]}"
    except AssertionError as error:
        return f"{name}: {error}"
    return None


def _is_learner(site, endpoint):
    with site.client(endpoint) as client, suppress(grpc.RpcError):
        return client.status().isLearner


def _use(site, endpoint):
    with site.client(endpoint) as client:
        responses = watch(client, [PREFIX], 2 * CALL_SECONDS)
        assert not next(responses).canceled, "refuses a watch"
        key = site.put(client)
        assert any(event.kv.key == key for one in responses for event in one.events), "ends a watch"
        client.revoke(client.grant(60).ID)


def _read(site, endpoint, expected):
    assert expected <= contents(site, endpoint), "lacks writes that other endpoints have acknowledged"


def _membership(site, endpoint):
    with site.client(endpoint) as client:
        if client.status().downgradeInfo.enabled:
            yield "a downgrade is enabled"
        listed = client.member_list().members
    for member in listed:
        if not member.clientURLs:
            yield f"{member.ID:x} has never started"
        for url in member.clientURLs:
            with site.client(url.partition("//")[2]) as client:
                yield _failure(f"the advertised {url}", client.status)


def _replaced_files(site):
    for member in site.cluster.live:
        with suppress(psutil.Error):
            paths = [one.path for one in psutil.Process(member.pid).open_files()]
            if str(member.data_dir.resolve() / "member/snap/db") not in paths:
                yield f"{member.name} would restart on other files"
