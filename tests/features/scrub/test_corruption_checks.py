"""Which member is corrupt, and which hashes of older releases of etcd do not count."""

import asyncio
import json
from collections.abc import Sequence

import pytest

from kvorum.cluster.conf_changes import MemberInfo
from kvorum.features.scrub.corruption import WHOLE_CLUSTER, CorruptionChecks, find_corrupt
from kvorum.features.scrub.hashes import Vote, without_wrong_hashes
from kvorum.proto.rpc_pb2 import CompactionRequest, PutRequest
from kvorum.server.maintenance.background_jobs import Hashes
from kvorum.server.maintenance.peer_hashes import NoHash, PeerHash, PeerHashes
from kvorum.state import request_numbers
from tests.support.clients.peer_port import Answer, UnexpectedRequests
from tests.support.logs import silent_log
from tests.support.simulated import leader_of, propose, simulate

pytestmark = pytest.mark.portable


@pytest.mark.parametrize(
    ("hashes", "members", "corrupt"),
    [
        ({1: 7}, 1, []),
        ({1: 7, 2: 7, 3: 7}, 3, []),
        ({1: 7, 2: 7, 3: 8}, 3, [3]),
        ({1: 8, 2: 7, 3: 7}, 3, [1]),
        ({1: 7, 2: 7, 3: 7, 4: 8, 5: 9}, 5, [4, 5]),
        ({1: 7, 2: 8}, 2, [WHOLE_CLUSTER]),
        ({1: 7, 2: 8}, 3, [WHOLE_CLUSTER]),  # the third has not answered
        ({1: 7, 2: 7, 3: 8, 4: 8}, 4, [WHOLE_CLUSTER]),
    ],
)
def test_the_majority_decides(hashes: dict[int, int], members: int, corrupt: list[int]) -> None:
    assert find_corrupt(hashes, range(1, members + 1)) == corrupt


def test_neither_a_learner_nor_a_silent_voter_completes_a_majority() -> None:
    data = {1: "own", 2: "other", 4: "other"}
    assert Vote(data, voters={1, 2, 3}).majority == []
    assert Vote(data | {3: "other"}, voters={1, 2, 3}).majority == [2, 4, 3]


class Members(UnexpectedRequests):
    """Answers each URL with a fixed text. An exception is raised."""

    def __init__(self, answers: dict[str, tuple[int, bytes] | OSError]) -> None:
        self._answers = answers

    async def get(
        self, url: str, path: str, *, headers: Sequence[tuple[str, str]] = (), timeout_seconds: float = 5.0
    ) -> Answer:
        answer = self._answers[url]
        if isinstance(answer, OSError):
            raise answer
        return Answer(*answer)

    async def request(
        self,
        method: str,
        url: str,
        path: str,
        *,
        headers: Sequence[tuple[str, str]] = (),
        body: bytes = b"",
        timeout_seconds: float = 5.0,
        max_bytes: int = 0,
    ) -> Answer:
        assert (method, path, json.loads(body)) == ("GET", "/members/hashkv", {"revision": 5})
        return await self.get(url, path)


def member(number: int, *urls: str) -> MemberInfo:
    return MemberInfo(number, urls or (f"http://{number}",))


def test_a_wrong_hash_of_an_older_release_does_not_count() -> None:
    """etcd 3.5.5 to 3.5.9 store a wrong hash if a restart interrupts a compaction."""
    releases = {1: "3.5.9", 2: "3.5.10", 3: "3.5.5", 4: "3.7.1", 5: "nonsense"}
    answers: dict[str, tuple[int, bytes] | OSError] = {
        f"http://{number}": (200, json.dumps({"etcdserver": said, "etcdcluster": "3.5.0"}).encode())
        for number, said in releases.items()
    }
    answers["http://6"] = OSError("down")
    peers = [PeerHash(member(number), 8, 1, 9) for number in range(1, 7)]
    equal = PeerHash(member(7), 7, 1, 9)
    left = asyncio.run(without_wrong_hashes(7, [*peers, equal], Members(answers), silent_log()))
    assert [peer.member.id for peer in left] == [2, 4, 7]


def test_members_are_compared_although_a_compaction_comes_during_each_hash(tmp_path, monkeypatch):
    async def scenario(cluster):
        leader = await leader_of(cluster)
        node, run = leader.require().node, Hashes._run

        class EqualMembers(UnexpectedRequests):
            async def request(self, *_, body, **__):
                own = node.store.hash_kv(json.loads(body)["revision"])
                answer = {"hash": own.hash, "compact_revision": own.compact_revision}
                return Answer(200, json.dumps(answer).encode())

        async def outlast_a_compaction(*arguments):
            own = await run(*arguments)
            await propose(leader, request_numbers.PUT, PutRequest(key=b"key"))
            await propose(leader, request_numbers.COMPACTION, CompactionRequest(revision=own.hash_revision))
            return own

        monkeypatch.setattr(Hashes, "_run", outlast_a_compaction)
        checks = CorruptionChecks(node, EqualMembers(), silent_log(), timeout_seconds=1)
        own, answers = await checks._hash_everywhere()
        assert [one.hash for one in answers if isinstance(one, PeerHash)] == [own.hash] * 2

    simulate(scenario, tmp_path)


def test_answers_of_members() -> None:
    whole = b'{"header":{"revision":9},"hash":4294967295,"compact_revision":-1,"hash_revision":5}'
    answers: dict[str, tuple[int, bytes] | OSError] = {
        "http://1": (200, whole),
        "http://2": OSError("down"),
        "http://3": (400, b"mvcc: required revision has been compacted\n"),
        "http://4": (404, b"404 page not found\n"),  # etcd 3.4
        "http://5": (200, b"[]"),
        "http://6": (200, b"{}"),
        "http://7": (200, b'{"hash":1,"hash_revision":6}'),
        "http://8": (200, b'{"hash":1e999}'),
        "http://9": (200, b'{"hash":1}' + 300_000 * b" "),
    }
    members = [member(1, "http://2", "http://1"), *(member(number) for number in range(2, 10))]
    hashes = PeerHashes(Members(answers), 1, silent_log(), timeout_seconds=1)
    assert asyncio.run(hashes.ask(members, 5)) == [
        PeerHash(members[0], 4294967295, -1, 9),
        NoHash(members[1], "down"),
        NoHash(members[2], "mvcc: required revision has been compacted"),
        NoHash(members[3], "unknown error: 404 page not found"),
        NoHash(members[4], "not a hash: b'[]'"),
        PeerHash(members[5], 0, 0, 0),
        NoHash(members[6], "a hash of revision 6, not 5"),
        NoHash(members[7], "not a hash: b'{\"hash\":1e999}'"),
        NoHash(members[8], "a response of 300010 bytes"),
    ]
