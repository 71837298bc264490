"""Programs whose requests are near the limit of what random roles permit.

A request with several random parts is nearly always refused for more than one reason, so a missing check
changes nothing. Here every user may read and write ``HOME``, and only one or two parts of a request leave it.

``python -m tests.system.api.differential.auth --permissions`` runs more of these programs than CI does.
"""

from collections.abc import Callable, Iterator
from itertools import count
from random import Random
from typing import Final

from google.protobuf.message import Message

from kvorum.proto import rpc_pb2 as pb
from kvorum.proto import v3election_pb2 as election
from kvorum.proto.auth_pb2 import Permission
from kvorum.proto.v3lock_pb2 import LockRequest, UnlockRequest
from tests.system.api.differential.auth.programs import LOG_IN
from tests.system.api.differential.auth.servers import (
    KEEP_ALIVE,
    NOBODY,
    OBSERVE,
    RANGE_STREAM,
    WATCH,
    Step,
)
from tests.system.api.differential.normalize import may_keep_a_deleted_key

USERS: Final = {"alice": ("r", "s"), "bob": ("s", "t")}
"""The users and their roles, besides the role ``home``."""
BOUNDS: Final = (b"a", b"b", b"c", b"d", b"e")
"""Where permissions and the ranges of requests begin and end."""
HOME: Final = b"H"
SCATTERED: Final = tuple(b"S%02d" % number for number in range(12))
"""Keys with a permission each. A member caches the check of a lease that has so many."""
LEASES: Final = (1, 2, 3)
EMPTY_LEASE: Final = 4
_KINDS: Final = ("READ", "WRITE", "READWRITE")


def make(seed: int, steps: int) -> list[Step]:
    """Return the program of a seed."""
    maker = _Maker(Random(seed))
    return [*maker.opening(), *maker.sweep(), *(step for _ in range(steps) for step in maker.steps())]


def _step(actor: str, request: Message) -> Step:
    name = type(request).__name__.removesuffix("Request")
    service = next((each for each in ("Auth", "Lease") if name.startswith(each)), "KV")
    name = name if name == "AuthEnable" else name.removeprefix("Auth")
    return Step(actor, f"etcdserverpb.{service}/{name}", request)


def _grant(role: str, kind: str, key: bytes, end: bytes = b"") -> Message:
    return pb.AuthRoleGrantPermissionRequest(
        name=role, perm=Permission(permType=kind, key=key, range_end=end)
    )


class _Maker:
    def __init__(self, random: Random) -> None:
        self._random = random
        self._numbers = count()
        self._granted: list[pb.AuthRoleRevokePermissionRequest] = []

    def opening(self) -> Iterator[Step]:
        requests: list[Message] = [pb.AuthRoleAddRequest(name=role) for role in ("home", *"rst")]
        requests.append(_grant("home", "READWRITE", HOME, b"I"))
        kind = self._random.choice(_KINDS)
        requests += [_grant("home", kind, key) for key in SCATTERED]
        requests += [self.grant() for _ in range(self._random.randrange(6, 12))]
        for user, roles in {"root": ("root",), **USERS}.items():
            requests.append(pb.AuthUserAddRequest(name=user, password=user))
            requests += [pb.AuthUserGrantRoleRequest(user=user, role=role) for role in ("home", *roles)]
        requests += [request for lease in LEASES for request in self.new_lease(lease)]
        requests.append(pb.LeaseGrantRequest(ID=EMPTY_LEASE, TTL=3600))
        yield from (_step(NOBODY, request) for request in (*requests, pb.AuthEnableRequest()))
        for user in ("root", *USERS):
            yield Step(user, LOG_IN, pb.AuthenticateRequest(name=user, password=user))

    def sweep(self) -> Iterator[Step]:
        """Try each range that crosses one bound in each kind of request, because chance seldom does."""
        for user, key, end in (
            (user, *pair) for user in USERS for pair in zip(BOUNDS, (*BOUNDS[2:], b"\0"), strict=False)
        ):
            create = pb.WatchCreateRequest(key=key, range_end=end)
            yield Step(user, WATCH, pb.WatchRequest(create_request=create))
            yield _step(user, pb.RangeRequest(key=key, range_end=end))
            yield _step(user, pb.TxnRequest(compare=[self.compare(key=key, range_end=end)]))
            for prev_kv in (False, True):
                yield _step(user, pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=prev_kv))

    def steps(self) -> list[Step]:
        """Return a call of a user with what root does before and after it, or a change by root."""
        kinds: dict[Callable[[str], list[Step]], int] = {
            self.single: 6, self.transaction: 10, self.stream: 2, self.about_lease: 5, self.queue: 5,
            self.change: 2,
        }  # fmt: skip
        (kind,) = self._random.choices(list(kinds), list(kinds.values()))
        return kind(self._random.choice(list(USERS)))

    # --- keys and ranges ------------------------------------------------------------------------------------

    def key(self) -> bytes:
        return self._random.choice(BOUNDS[:-1]) + self._random.choice((b"", b"", b"\0", b"x"))

    def keys(self) -> dict[str, bytes]:
        """Return a key, a range that ends at a bound or just after it, an open range, or an empty one."""
        key = self.key()
        later = [bound for bound in BOUNDS if bound > key]
        near = self._random.choice(later[:2])
        ends = b"", b"", later[0], near, near, near + b"\0", later[-1], b"\0", self.key()
        return {"key": key, "range_end": self._random.choice(ends)}

    def flip(self) -> bool:
        return self._random.random() < 0.5

    # --- what root does -------------------------------------------------------------------------------------

    def grant(self) -> Message:
        random = self._random
        at, role = random.randrange(len(BOUNDS) - 1), random.choice("rst")
        end = random.choice((*[BOUNDS[at + 1]] * 6, *BOUNDS[at + 2 : at + 3], b"", b"\0"))
        self._granted.append(pb.AuthRoleRevokePermissionRequest(role=role, key=BOUNDS[at], range_end=end))
        return _grant(role, random.choice(_KINDS), BOUNDS[at], end)

    def new_lease(self, lease: int) -> Iterator[Message]:
        yield pb.LeaseGrantRequest(ID=lease, TTL=3600)
        keys = {self.key() for _ in range(self._random.randrange(3))}
        keys.update(SCATTERED if lease == LEASES[-1] else ())
        puts = [
            pb.RequestOp(request_put=pb.PutRequest(key=key, value=b"v", lease=lease)) for key in sorted(keys)
        ]
        yield pb.TxnRequest(success=puts)

    def change(self, user: str) -> list[Step]:
        random = self._random
        role = random.choice(USERS[user])
        requests: list[Callable[[], Message]] = [
            self.grant,
            lambda: random.choice(self._granted),
            lambda: pb.AuthUserRevokeRoleRequest(name=user, role=role),
            *[lambda: pb.AuthUserGrantRoleRequest(user=user, role=role)] * 2,
            *[lambda: pb.PutRequest(key=self.key(), lease=random.choice(LEASES))] * 5,
        ]
        return [_step("root", random.choice(requests)())]

    # --- what users do --------------------------------------------------------------------------------------

    def put(self) -> pb.PutRequest:
        random = self._random
        request = pb.PutRequest(key=self.key(), prev_kv=self.flip(), ignore_value=random.random() < 0.15)
        if self.flip():
            request.lease = random.choice(LEASES)
            request.key = random.choice((request.key, self.at_home()))
        else:
            request.ignore_lease = random.random() < 0.2
        return request

    def operation(self) -> pb.RequestOp:
        chance = self._random.random()
        if chance < 0.5:
            return pb.RequestOp(request_put=self.put())
        if chance < 0.8:
            return pb.RequestOp(
                request_delete_range=pb.DeleteRangeRequest(**self.keys(), prev_kv=self.flip())
            )
        options = {name: self.flip() for name in ("serializable", "keys_only", "count_only")}
        return pb.RequestOp(request_range=pb.RangeRequest(**self.keys(), **options))

    def at_home(self) -> bytes:
        return HOME + b"%d" % next(self._numbers)

    def single(self, user: str) -> list[Step]:
        ((_, request),) = self.operation().ListFields()
        return [_step(user, request)]

    def compare(self, **keys: bytes) -> pb.Compare:
        target = self._random.choice(("VERSION", "CREATE", "MOD", "VALUE", "LEASE"))
        return pb.Compare(**keys, target=target, result=self._random.choice(("EQUAL", "GREATER")))

    def transaction(self, user: str) -> list[Step]:
        """Return a tree of permitted parts, with one or two random ones at any place."""
        random = self._random
        parts, writes = [pb.TxnRequest()], random.random() < 0.7
        for _ in range(random.choice((0, 0, 1, 2))):
            parent = random.choice(parts)
            parts.append(random.choice((parent.success, parent.failure)).add().request_txn)
            parts[-1].SetInParent()
        are_random = [True] * random.choice((1, 1, 2)) + [False] * random.randrange(4)
        random.shuffle(are_random)
        for is_random in are_random:
            part = random.choice(parts)
            branch = random.choice((part.success, part.failure))
            if random.random() < 0.3:
                part.compare.append(self.compare(**(self.keys() if is_random else {"key": HOME})))
            elif is_random:
                branch.append(self.operation())
            elif writes:
                lease = random.choice((0, 0, *LEASES[:2]))
                branch.add(request_put=pb.PutRequest(key=self.at_home(), lease=lease))
            else:
                branch.add(request_range=pb.RangeRequest(key=HOME, serializable=self.flip()))
        return [] if may_keep_a_deleted_key(parts[0]) else [_step(user, parts[0])]

    def stream(self, user: str) -> list[Step]:
        if self.flip():
            return [Step(user, RANGE_STREAM, pb.RangeRequest(**self.keys(), count_only=self.flip()))]
        create = pb.WatchCreateRequest(**self.keys(), prev_kv=self.flip())
        return [Step(user, WATCH, pb.WatchRequest(create_request=create))]

    def about_lease(self, user: str) -> list[Step]:
        lease, chance = self._random.choice(LEASES), self._random.random()
        if chance < 0.3:
            return [Step(user, KEEP_ALIVE, pb.LeaseKeepAliveRequest(ID=lease))]
        if chance < 0.6:
            return [_step(user, pb.LeaseTimeToLiveRequest(ID=lease, keys=chance < 0.55))]
        if chance < 0.75:
            return [_step(user, pb.LeaseLeasesRequest())]
        revoke = pb.LeaseRevokeRequest(ID=lease)
        return [_step(user, revoke), *(_step("root", each) for each in (revoke, *self.new_lease(lease)))]

    def queue(self, user: str) -> list[Step]:
        """Return a call about a lock or an election. Its name is new, so that no call has to wait."""
        random = self._random
        name = random.choice((*BOUNDS[:-1], HOME)) + b"%d" % next(self._numbers)
        lease = random.choice((*LEASES, *[EMPTY_LEASE] * 4))
        key = b"%s/%x" % (name, lease)
        leader = election.LeaderKey(name=name, key=key, rev=1, lease=lease)
        campaign = "v3electionpb.Election/Campaign", election.CampaignRequest(name=name, lease=lease)
        first = [("v3lockpb.Lock/Lock", LockRequest(name=name, lease=lease)), campaign]
        later = [
            ("v3lockpb.Lock/Unlock", UnlockRequest(key=key)),
            ("v3electionpb.Election/Proclaim", election.ProclaimRequest(leader=leader, value=b"new")),
            ("v3electionpb.Election/Resign", election.ResignRequest(leader=leader)),
            ("v3electionpb.Election/Leader", election.LeaderRequest(name=name)),
            (OBSERVE, election.LeaderRequest(name=name)),
        ]
        if random.random() < 0.4:
            steps = [Step(user, *random.choice(first))]
        else:
            steps = [Step("root", *campaign), Step(user, *random.choice(first + later * 2))]
        if random.random() < 0.4:  # so that the user's own key and the others' have different permissions
            steps.insert(0, _step("root", _grant("home", random.choice(_KINDS), key)))
        return [*steps, _step("root", pb.DeleteRangeRequest(key=key))]
