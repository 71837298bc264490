"""A server whose answers are absurd: kvorumctl prints etcdctl's output or one clear line, not a traceback."""

import hashlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final, final

import grpc
import pytest
from google.protobuf.descriptor import FieldDescriptor, MethodDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from kvorum.base.golang import MAX_INT64, MAX_UINT64, MIN_INT64
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.pool import POOL
from kvorum.tools.ctl.table import COMMANDS
from tests.tools.ctl.conftest import Run

pytestmark = pytest.mark.long

_INTEGERS: Final = {
    FieldDescriptor.TYPE_INT64: (MIN_INT64, MAX_INT64),
    FieldDescriptor.TYPE_UINT64: (0, MAX_UINT64),
    FieldDescriptor.TYPE_INT32: (-(1 << 31), (1 << 31) - 1),
    FieldDescriptor.TYPE_UINT32: (0, (1 << 32) - 1),
    FieldDescriptor.TYPE_ENUM: (-(1 << 31), (1 << 31) - 1),
}
_DEPTH: Final = 5


def filled(message: Message, which: int, depth: int = 0) -> Message:
    """Set all fields: numbers to the least possible (0) or the greatest (1)."""
    for field in message.DESCRIPTOR.fields:
        value: Any
        if field.message_type is not None:
            if depth == _DEPTH:
                continue
            part = getattr(message, field.name)
            filled(part.add() if field.is_repeated else part, which, depth + 1)
            continue
        if field.type in _INTEGERS:
            value = _INTEGERS[field.type][which]
        elif field.type == FieldDescriptor.TYPE_DOUBLE:
            value = (-1e9, 1e9)[which]
        elif field.type == FieldDescriptor.TYPE_BOOL:
            value = bool(which)
        else:
            is_text = field.type == FieldDescriptor.TYPE_STRING
            value = "\x1b[31m\u2028\0" if is_text else (b"k\n", b"\xff\0\n")[which]
        if field.is_repeated:
            getattr(message, field.name).append(value)
        else:
            setattr(message, field.name, value)
    return message


@final
class Hostile:
    """Answers each call with ``answer(method)``, once for a stream. It is a handler for ``grpc.server``."""

    def __init__(self) -> None:
        self.endpoint = ""
        self.answer: Callable[[MethodDescriptor], bytes] = lambda _: b""

    def service(self, details: grpc.HandlerCallDetails) -> Any:
        service, _, name = details.method[1:].partition("/")
        method = POOL.FindServiceByName(service).methods_by_name[name]
        if method.client_streaming:
            return grpc.stream_stream_rpc_method_handler(
                lambda requests, context: self._stream(method, requests, context)
            )
        if method.server_streaming:
            return grpc.unary_stream_rpc_method_handler(lambda _, __: iter([self.answer(method)]))
        return grpc.unary_unary_rpc_method_handler(lambda _, __: self.answer(method))

    def _stream(
        self, method: MethodDescriptor, requests: Iterator[bytes], context: grpc.ServicerContext
    ) -> Iterator[bytes]:
        next(requests)
        yield self.answer(method)
        context.abort(grpc.StatusCode.DATA_LOSS, "the end")


LOCAL: Final = {"import", "check perf", "check datascale", "version", "options", "completion"}
"""Commands that print nothing from the server's answers."""
TRIED: Final = """\
get a
get a --stream
get a --prefix --print-value-only
put a b
put a b --prev-kv
del a --prev-kv
txn
compaction 5
watch a
watch a -- true
lock a true
elect a -l
make-mirror ENDPOINT
export
history a
history a --prefix
diff --rev 3
revert a --to-revision 3 --yes
top
doctor
ls
du
slow
audit
move-leader 5
defrag
endpoint health
endpoint status
endpoint hashkv
member add m --peer-urls http://a:1
member remove 5
member update 5 --peer-urls http://a:1
member promote 5
member list
lease grant 5
lease revoke 5
lease timetolive 5 --keys
lease list
lease prune --yes
lease keep-alive 5 --once
scrub
alarm list
alarm disarm
snapshot save FILE
snapshot save --stdout
downgrade validate 3.5
downgrade enable 3.5
downgrade cancel
user add a:b
user delete a
user get a
user get a --detail
user list
user passwd a --interactive=false
user grant-role a b
user revoke-role a b
role add a
role delete a
role get a
role list
role grant-permission a read b
role revoke-permission a b
app add a b
auth enable
auth disable
auth status
""".splitlines()


def test_all_commands_are_tried() -> None:
    for name in {command.name for command in COMMANDS if not command.is_legacy} - LOCAL:
        assert any(line.startswith(name) for line in TRIED), name


def least(method: MethodDescriptor) -> bytes:
    """Return the answer with the least numbers."""
    return filled(GetMessageClass(method.output_type)(), 0).SerializeToString()


def greatest(method: MethodDescriptor) -> bytes:
    """Return the answer with the greatest numbers."""
    return filled(GetMessageClass(method.output_type)(), 1).SerializeToString()


def empty(_: MethodDescriptor) -> bytes:
    return b""


def garbage(_: MethodDescriptor) -> bytes:
    return b"\xff\xff\xff"


@pytest.fixture(scope="module")
def hostile() -> Iterator[Hostile]:
    hostile = Hostile()
    server = grpc.server(ThreadPoolExecutor(16), (hostile,))
    hostile.endpoint = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    server.start()
    yield hostile
    server.stop(None)


@pytest.mark.parametrize(
    ("answer", "form"),
    [
        (least, "simple"),
        (least, "fields"),
        (greatest, "simple"),
        (greatest, "fields --hex"),
        (greatest, "json --hex"),
        (greatest, "table"),
        (empty, "json --hex"),
        (garbage, "simple"),
    ],
)
def test_absurd_answers_cause_no_traceback(
    hostile: Hostile, kvorumctl: Run, answer: Callable[[MethodDescriptor], bytes], form: str, tmp_path: Path
) -> None:
    hostile.answer = answer
    for line in TRIED:
        words = line.replace("ENDPOINT", hostile.endpoint).replace("FILE", str(tmp_path / "file")).split()
        done = kvorumctl("--endpoints", hostile.endpoint, *words, "-w", *form.split(), stdin=b"\n\n\n")
        assert len(done.error) <= 2, (line, done.error)
        assert done.status == 0 or done.error or (line == "doctor" and done.stdout), line


def test_a_snapshot_never_shares_its_unfinished_file(
    hostile: Hostile, kvorumctl: Run, tmp_path: Path
) -> None:
    """A second run, also one of etcdctl, writes to its own file while this one receives the snapshot."""
    whole, other = bytes(512) + hashlib.sha256(bytes(512)).digest(), tmp_path / "backup.db.part"

    def answer(_: MethodDescriptor) -> bytes:
        other.write_bytes(b"x" * 1000)
        return pb.SnapshotResponse(blob=whole).SerializeToString()

    hostile.answer = answer
    assert (
        kvorumctl("--endpoints", hostile.endpoint, "snapshot", "save", str(tmp_path / "backup.db")).status
        == 0
    )
    assert {one.name: one.read_bytes() for one in tmp_path.iterdir()} == {
        "backup.db": whole,
        other.name: b"x" * 1000,
    }


@pytest.mark.parametrize(("size", "problem"), [(544, "expected sha256"), (512, "sha256 checksum not found")])
def test_a_damaged_snapshot_fails_and_gets_no_checksum(
    hostile: Hostile, kvorumctl: Run, size: int, problem: str
) -> None:
    hostile.answer = lambda _: pb.SnapshotResponse(blob=bytes(size)).SerializeToString()
    done = kvorumctl("--endpoints", hostile.endpoint, "snapshot", "save", "--stdout")
    assert (done.status, len(done.stdout)) == (5, size - 32)
    assert problem in done.error[0]
