"""One of the two servers: runs a program's steps and makes the responses comparable."""

import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, cast, final

import grpc
from google.protobuf.message import Message

from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.v3election_pb2 import CampaignResponse, LeaderKey
from tests.support.client import Client
from tests.system.api.differential import normalize
from tests.system.api.differential.responses import RESPONSES
from tests.system.api.differential.sessions import Sessions
from tests.system.api.differential.transcript import MARKER
from tests.system.api.differential.waiting import Waits
from tests.system.api.differential.watching import Watching

GIVEN_LEASES: Final = (1, 2, 3, 7, 0x1F, 1 << 40, (1 << 63) - 1, -7)
"""Lease IDs that programs choose themselves. A server chose all others."""
_MALFORMED: Final = {
    f"etcdserver: {text}"
    for text in (
        "key is not provided",
        "value is provided",
        "lease is provided",
        "key not found",
        "duplicate key given in txn request",
    )
}
_BAD_CREDENTIALS: Final = {"etcdserver: user name is empty", "etcdserver: invalid auth token"}


@final
class Side:
    """A server, the calls and streams that a program has open, and the revision at which it began.

    ``client`` makes the harness's own calls, and ``user`` those of the program. They are the same unless
    authentication is enabled (``sessions``).
    """

    def __init__(self, name: str, client: Client, *, sessions: Sessions | None = None) -> None:
        self.sessions: Final = sessions
        self.outcomes: Final[Counter[str]] = Counter()  # of unary calls: "OK", or the text of an error
        self.name: Final = name
        self.client: Final = client
        self.watching: Final = Watching(client, lambda: self.user)
        self.waits: Final = Waits(client, self.comparable)
        self.leaders: Final[list[LeaderKey]] = []  # of the campaigns that were won
        self._ttls: Final[dict[int, int]] = {}  # granted, by lease
        self.base = 0
        self._began = time.monotonic()

    @property
    def user(self) -> Client:
        """The connection for the program's next call."""
        return self.client if self.sessions is None else self.sessions.client

    # --- calls --------------------------------------------------------------------------------------------

    def call(self, method: str, request: Message) -> object:
        """Make a unary call. Returns the comparable response."""
        if self.sessions is not None and normalize.is_transaction_without_keys(request):
            return "left out: etcd answers it even without a user"
        if normalize.may_keep_a_deleted_key(request):
            return "left out: etcd may panic"
        answer = self.comparable(self.outcome(method, self.placed(request)))
        if isinstance(request, pb.TxnRequest):
            answer = normalize.of_faulty_transaction(answer)
        self.outcomes[answer[1] if isinstance(answer, tuple) else "OK"] += 1
        return answer

    def won(self, answer: object) -> object:
        """Remember the leader key of a won campaign. Returns the response unchanged."""
        if isinstance(answer, CampaignResponse):
            self.leaders.append(answer.leader)
        return answer

    def placed(self, request: Message) -> Any:
        """Return the request with its revisions shifted to this run."""
        return normalize.shifted(request, self.base)

    def outcome(self, method: str, request: Message) -> Message | grpc.RpcError:
        """Make a unary call with the request as it is. Returns the response or the error."""
        try:
            return self.user.call(method, request, RESPONSES[method])
        except grpc.RpcError as refusal:
            return self.first_refusal(refusal)

    def first_refusal(self, refusal: grpc.RpcError) -> grpc.RpcError:
        """Replace the error of a malformed request by that of the user's credentials, if they are bad.

        etcd checks the form of a request first, and Kvorum the credentials.
        """
        if self.sessions is not None and cast("grpc.Call", refusal).details() in _MALFORMED:
            try:
                self.user.range(MARKER, serializable=True)
            except grpc.RpcError as other:
                if cast("grpc.Call", other).details() in _BAD_CREDENTIALS:
                    return other
        return refusal

    def call_raw(self, method: str, body: bytes) -> object:
        """Make a unary call with an arbitrary body. Returns the comparable response."""
        stub = self.user.channel.unary_unary(
            f"/{method}",
            request_serializer=lambda raw: raw,
            response_deserializer=RESPONSES[method].FromString,
        )
        try:
            return self.comparable(stub(body, timeout=self.client.timeout_seconds))
        except grpc.RpcError as refusal:
            call = cast("grpc.Call", refusal)
            if "unmarshal" in (call.details() or ""):
                return normalize.refusal_of_body(call.code().name)
            return self.comparable(refusal)

    def comparable(self, outcome: Message | grpc.RpcError) -> object:
        """Return an error as code and text, and a response without the fields that may differ."""
        if isinstance(outcome, grpc.RpcError):
            call = cast("grpc.Call", outcome)
            return call.code().name, call.details()
        normalize.without_ids(outcome)
        normalize.without_order_among_equals(outcome)
        normalize.without_order_of_lease_keys(outcome)
        normalize.without_leases_of_bare_keys(outcome)
        if isinstance(outcome, pb.LeaseGrantResponse):
            self._ttls[outcome.ID] = outcome.TTL
        normalize.without_order_among_equal_ttls(outcome, self._ttls)
        normalize.without_chosen_leases(outcome, GIVEN_LEASES)
        normalize.without_passing_time(outcome, time.monotonic() - self._began)
        return outcome

    # --- programs -----------------------------------------------------------------------------------------

    def run(self, steps: Sequence[Any], answers: list[object]) -> None:
        """Run all steps. Appends a response for each, and one item for the delivered watch events.

        Raises:
            StuckError: an expected response did not arrive.
        """
        for step in steps:
            answer = step.perform(self)
            answers.append((answer, *[(key, self.won(response)) for key, response in self.waits.released()]))
        answers.append(self.watching.end(self.base))

    def clean(self) -> int:
        """Close what a program left open and empty the store. Returns the revision."""
        self.watching.abandon()
        if self.sessions is not None:
            self.watching.close_control()
            self.sessions.clean()
        self.leaders.clear()
        self._revoke_all()
        self.client.delete(b"\0", b"\0")
        self.waits.drain()
        self._revoke_all()
        return self.client.delete(b"\0", b"\0").header.revision

    def begin(self, revision: int) -> None:
        """Bring the empty store to a revision, at least four later, and compact everything before it.

        It compacts twice, because HashKV at a compacted revision covers the changes since the compaction
        before. Those of ``clean`` may differ between the servers, since waiting lock calls race with it.
        """
        self._compact_at(revision - 2)
        self._compact_at(revision)
        self.base = revision - 1  # programs count from 1, the revision of a fresh store
        self._began = time.monotonic()

    def _compact_at(self, revision: int) -> None:
        at = self.client.put(MARKER, b"").header.revision
        while at < revision - 1:
            at = self.client.put(MARKER, b"").header.revision
        at = self.client.delete(MARKER).header.revision
        assert at == revision, f"{self.name} stands at {at}, not {revision}"
        self.client.compact(at, physical=True)

    def close(self) -> None:
        """Close all open calls and streams."""
        self.waits.abandon()
        self.watching.close()
        if self.sessions is not None:
            self.sessions.close()

    def _revoke_all(self) -> None:
        leases = self.client.call(
            "etcdserverpb.Lease/LeaseLeases", pb.LeaseLeasesRequest(), pb.LeaseLeasesResponse
        ).leases
        for lease in leases:
            with suppress(grpc.RpcError):  # it may have expired meanwhile
                self.client.revoke(lease.ID)
