"""The audit file and its search: bad keys, rotation, and a disk that is full or hangs."""

import asyncio
import json
import os
import select
import subprocess
import sys
from base64 import b64decode
from contextlib import closing, suppress

import pytest

from kvorum.features.audit import limits, lines
from kvorum.features.audit.file import AuditFile
from kvorum.features.audit.search import AuditSearch
from kvorum.proto.audit_pb2 import AuditSearchRequest
from kvorum.telemetry.log_outputs import RotatingFileOutput, RotationConfig
from kvorum.telemetry.logging import Logger

LONG = b"x" * 600


@pytest.fixture
def path(tmp_path):
    return tmp_path / "audit.log"


@pytest.fixture
def file(path):
    with closing(asyncio.new_event_loop()) as loop:
        opened = AuditFile(RotatingFileOutput(str(path), RotationConfig(maxsize=1)), loop, Logger([]))
        yield opened
        opened.close()
        opened.wait_closed(60)


def search(file, **fields):
    assert file.written().wait(60)
    found = AuditSearch(AuditSearchRequest(**fields), with_v2=True).run(file.output.paths())
    return [json.loads(line)["n"] for line in found.lines]


@pytest.mark.parametrize("key", [b'a"\\', b"\xff\x00", b"\x1b[2J\n", "ü€".encode(), "\u2028".encode(), LONG])
def test_any_key_is_valid_json_and_is_found(file, path, key):
    file.add(',"n":0' + lines.one_key(lines.PUT, key))
    file.add(',"n":1' + lines.one_key(lines.PUT, b"other"))
    assert search(file, key=key) == search(file, key=key[:1], prefix=True) == [0]
    text = path.read_text().split("\n")[0]
    (found,) = json.loads(text)["keys"]
    assert text.isprintable()
    assert (found["key"].encode() if "key" in found else b64decode(found["key_base64"])) == key[:512]
    assert found.get("key_bytes") == (600 if key == LONG else None)


def test_the_keys_of_a_line_are_bounded():
    text = lines.keys_field([lines.key_object(lines.PUT, b"\0" * 600)] * 1000, 1000)
    found = json.loads(f"{{{text[1:]}}}")
    assert len(text) < limits.AUDIT_KEYS_BYTES + 1000
    assert len(found["keys"]) + found["more_keys"] == 1000


def test_ranges_match_the_keys_that_they_cover(file):
    ranges = [(b"/a/", b"/a0"), (b"/b", b"\0"), (b"/a/x", b""), (b"/", b"/a/x"), (b"/a/y", b"/a/c")]
    for number, (key, end) in enumerate(ranges):
        file.add(f',"n":{number}' + lines.one_key(lines.DELETE if end else lines.PUT, key, end))
    assert search(file, key=b"/a/x") == [2, 0]
    assert search(file, key=b"/a/", prefix=True) == [3, 2, 0]
    assert search(file, key=b"/a/x", only_deletions=True) == [0]
    assert search(file, key=b"/z") == [1]
    assert search(file, limit=2) == [4, 3]
    assert search(file, since_ms=2**62) == []


def test_lines_of_a_boot_in_1970_hide_no_others(file, path):
    file.add(',"n":0' + lines.one_key(lines.PUT, b"a"))
    assert file.written().wait(60)
    with path.open("a") as log:
        log.write('{"time":"1970-01-01T00:00:09.000Z","n":1}\n' * 2000)
    assert search(file, since_ms=1_700_000_000_000, key=b"a") == [0]


def test_rotation_and_a_move_lose_nothing(path, file):
    for number in range(3000):
        file.add(f',"n":{number}' + lines.one_key(lines.PUT, b"%d" % number + LONG))
    assert search(file) == [*range(2999, -1, -1)]
    assert [each.stat().st_mode & 0o777 for each in file.output.paths()] == [0o600] * 2
    path.rename(path.with_suffix(".1"))
    path.write_text('{"time":"cut off by a cra')
    file.add(',"n":-1')
    assert search(file, limit=1) == [-1]
    assert file.lost_total == 0


def test_a_disk_that_hangs_loses_lines_and_counts_them(path, file):
    path.unlink()
    os.mkfifo(path)  # a write waits until the pipe is read
    pipe = os.open(path, os.O_RDWR | os.O_NONBLOCK)
    for number in range(200):
        file.add(f',"n":{number},"text":"{"x" * 100_000}"')
    written = file.written()
    lost = file.lost_total
    assert 0 < lost < 200
    path.unlink()
    passed = 0
    while select.select([pipe], [], [], 0.01)[0] or not written.is_set():
        with suppress(BlockingIOError):
            passed += os.read(pipe, 1 << 20).count(b"\n")
    os.close(pipe)
    stored = sum(each.read_bytes().count(b"\n") for each in file.output.paths())
    assert passed + stored + file.lost_total == 200


def test_a_full_disk_leaves_whole_lines_and_counts_the_others(path):
    program = f"""
import resource
from kvorum.telemetry.log_outputs import RotatingFileOutput, RotationConfig
output = RotatingFileOutput({str(path)!r}, RotationConfig())
for room in (25, resource.RLIM_INFINITY):
    resource.setrlimit(resource.RLIMIT_FSIZE, (room, resource.RLIM_INFINITY))
    print(output.write_lines(b"123456789\\n" * 5)[0])
"""
    assert subprocess.check_output([sys.executable, "-B", "-c", program]).split() == [b"3", b"0"]
    assert path.read_bytes() == b"123456789\n" * 7
