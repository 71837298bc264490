"""Steps that change users, roles and credentials between the other steps of a program."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from google.protobuf.message import Message

from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.auth_pb2 import Permission
from tests.system.api.differential.programs.draw import Draw, Surface
from tests.system.api.differential.programs.lease import Lease
from tests.system.api.differential.programs.small import Small
from tests.system.api.differential.programs.watch import NewWatches
from tests.system.api.differential.sessions import MARKER_ROLE, NOBODY, ROOT, USERS
from tests.system.api.differential.side import GIVEN_LEASES, Side
from tests.system.api.differential.steps import Call, Step, text_of

ROLES: Final = ("r", "s")
PASSWORDS: Final = ("one", "two")
WIDE: Final = ((b"a", b"b"), (b"a", b"c"), (b"a", b"d"), (b"aa", b"\0"), (b"\0", b"\0"))
NARROW: Final = ((b"a", b""), (b"b", b""), (b"c", b""), (b"b", b"c"), (b"b", b"\0"), (b"ab", b"bb"))
HARMLESS: Final = (pb.AuthUserGrantRoleRequest, pb.AuthDisableRequest)


@dataclass(frozen=True)
class Change:
    """Calls of the Auth service by root."""

    requests: Sequence[Message]

    def perform(self, side: Side) -> object:
        # Only Kvorum ends the watches and JWTs that such a change outdates, so no stream stays open.
        is_harmless = all(isinstance(request, HARMLESS) for request in self.requests)
        delivered = None if is_harmless else side.watching.end(side.base)
        answers = [side.comparable(side.sessions.administer(request)) for request in self.requests]
        side.watching.close_control()  # its token may be invalid now
        return delivered, answers

    def __str__(self) -> str:
        return "root: " + ", ".join(f"{type(each).__name__}({text_of(each)})" for each in self.requests)


@dataclass(frozen=True)
class Become:
    """Make the following calls as another user, with the token that this user had last."""

    actor: str

    def perform(self, side: Side) -> object:
        side.sessions.actor = self.actor


@dataclass(frozen=True)
class LogIn:
    """A login, even of a user who has a certificate."""

    password: str

    def perform(self, side: Side) -> object:
        return side.comparable(side.sessions.log_in(self.password))


@dataclass(frozen=True)
class Renew:
    """Get current credentials, as a client does after an error."""

    password: str

    def perform(self, side: Side) -> object:
        return side.comparable(side.sessions.renew(self.password))


@dataclass(frozen=True)
class DropToken:
    """Return to the user's previous token, or to none."""

    def perform(self, side: Side) -> object:
        side.sessions.drop_token()


@dataclass(frozen=True)
class ExpireToken:
    """Use a JWT until it has expired."""

    def perform(self, side: Side) -> object:
        side.sessions.expire_token(lambda: side.outcome("etcdserverpb.KV/Range", pb.RangeRequest(key=b"a")))


@dataclass(frozen=True)
class Around:
    """The same call before an event, after it, and after the user has renewed the credentials."""

    call: Step
    event: Step
    renewal: Step

    def perform(self, side: Side) -> object:
        steps = (self.call, self.call, self.event, self.call, self.renewal, self.call)
        return [step.perform(side) for step in steps]

    def __str__(self) -> str:
        return f"{self.call} twice; {self.event}; the call; {self.renewal}; the call"


class Users(Surface):
    """Draws changes of users and roles. It follows their effects, so that most of them succeed."""

    def __init__(self, draw: Draw) -> None:
        super().__init__(draw)
        self._calls = (Small(draw), Lease(draw), NewWatches(draw))
        self._actor = USERS[0]
        self._passwords = {ROOT: ROOT, NOBODY: ""}
        self._granted: list[tuple[str, bytes, bytes]] = []
        self._undo: list[Message] = []
        """The calls that give back what the last change took away, or take what it gave."""

    def opening(self) -> Sequence[Step]:
        requests: list[Message] = []
        for user, role in zip(USERS, ROLES, strict=True):
            requests += [pb.AuthRoleAddRequest(name=role), self._grant(role, WIDE, "READWRITE")]
            requests += [self._grant(role, NARROW), *self._add_user(user, role)]
        logins = [step for user in USERS[::-1] for step in (Become(user), Renew(self._passwords[user]))]
        leases = [pb.LeaseGrantRequest(ID=lease, TTL=600 * 10**lease) for lease in GIVEN_LEASES[:2]]
        return [Change(requests), *logins, *(Call("etcdserverpb.Lease/LeaseGrant", each) for each in leases)]

    def step(self) -> Step:
        chance = self.random.random() if self._actor in USERS or self.draw.rarely() else 1
        if chance < 0.6:
            return self._around(self._change())
        if chance < 0.61:
            return self._around(ExpireToken())
        if chance < 0.68:
            return self._around(DropToken())
        if chance < 0.76:
            return self._around(LogIn(self.random.choice(PASSWORDS)))
        away = (*USERS, *USERS, ROOT, NOBODY) if self._actor in USERS else USERS
        self._actor = self.random.choice([name for name in away if name != self._actor])
        return self._around(Become(self._actor))

    def _around(self, event: Step) -> Step:
        call = self.random.choices(self._calls, (7, 2, 1))[0].step()
        return Around(call, event, Renew(self._passwords[self._actor]))

    def _change(self) -> Step:
        undo, self._undo = self._undo, []
        if undo and self.random.random() < 0.8:
            return Change(undo)
        user = self._actor if self._actor in USERS and not self.draw.rarely() else self.random.choice(USERS)
        role = self.random.choice(ROLES) if self.draw.rarely() else ROLES[USERS.index(user)]
        changes = (self._of_permission, self._of_role, self._of_user, self._of_authentication)
        return Change([*undo, *self.random.choices(changes, (5, 3, 3, 1))[0](user, role)])

    def _of_permission(self, _: str, role: str) -> list[Message]:
        granted = [each for each in self._granted if each[0] == role]
        if not granted or self.draw.often():
            return [self._grant(role, self.random.choice((WIDE, NARROW)))]
        self._granted.remove(revoked := self.random.choice(granted))
        self._undo = [self._grant(role, WIDE)]
        return [pb.AuthRoleRevokePermissionRequest(role=role, key=revoked[1], range_end=revoked[2])]

    def _of_role(self, user: str, role: str) -> list[Message]:
        chance = self.random.random()
        if chance < 0.4:
            other = self.random.choice((ROOT, *set(ROLES) - {role}))
            self._undo = [pb.AuthUserRevokeRoleRequest(name=user, role=other)]
            return [pb.AuthUserGrantRoleRequest(user=user, role=other)]
        self._undo = [pb.AuthUserGrantRoleRequest(user=user, role=role)]
        if chance < 0.75:
            return [pb.AuthUserRevokeRoleRequest(name=user, role=role)]
        self._granted = [each for each in self._granted if each[0] != role]
        self._undo.append(self._grant(role, WIDE, "READWRITE"))
        return [pb.AuthRoleDeleteRequest(role=role), pb.AuthRoleAddRequest(name=role)]

    def _of_user(self, user: str, role: str) -> list[Message]:
        chance = self.random.random()
        if chance < 0.4:
            self._passwords[user] = self.random.choice(PASSWORDS)
            return [pb.AuthUserChangePasswordRequest(name=user, password=self._passwords[user])]
        if chance < 0.7:
            return [pb.AuthUserDeleteRequest(name=user), *self._add_user(user, self.random.choice(ROLES))]
        self._undo = self._add_user(user, role)
        return [pb.AuthUserDeleteRequest(name=user)]

    def _of_authentication(self, user: str, role: str) -> list[Message]:
        if self.draw.often():
            return [pb.AuthDisableRequest(), pb.AuthEnableRequest()]
        meanwhile = self._of_permission(user, role)
        self._undo = [pb.AuthEnableRequest(), *self._undo]
        return [pb.AuthDisableRequest(), *meanwhile]

    def _add_user(self, user: str, role: str) -> list[Message]:
        self._passwords[user] = self.random.choice(PASSWORDS)
        roles = [pb.AuthUserGrantRoleRequest(user=user, role=each) for each in (MARKER_ROLE, role)]
        return [pb.AuthUserAddRequest(name=user, password=self._passwords[user]), *roles]

    def _grant(self, role: str, ranges: Sequence[tuple[bytes, bytes]], kind: str = "") -> Message:
        key, end = self.random.choice(ranges)
        self._granted.append((role, key, end))
        kind = kind or self.random.choice(("READ", "WRITE", "READWRITE"))
        permission = Permission(permType=kind, key=key, range_end=end)
        return pb.AuthRoleGrantPermissionRequest(name=role, perm=permission)
