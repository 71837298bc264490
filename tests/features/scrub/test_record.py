"""No damage to the scrubber's file changes its verdict, and the releases read each other's files."""

import json
from contextlib import suppress

import pytest

from kvorum.features.scrub import record
from kvorum.server.checks.state_hash import USERS
from kvorum.storage.wal.disk import OsDisk

pytestmark = pytest.mark.portable

DISK = OsDisk(synced=False)
OLD = {"member": "a1", "due": 2.5, "unchecked_since": 1.5, "has_succeeded": True, "outvoted": ""}
"""As release 7c70e279 writes it."""


@pytest.fixture
def path(tmp_path):
    return tmp_path / "scrub"


def test_no_flipped_bit_and_no_truncation_gives_another_record(path):
    saved = record.Record("a1", 2.5, 1.5, True, "any words", ("keys", USERS))
    record.save(DISK, path, saved)
    assert record.load(DISK, path, "a1") == saved
    assert record.load(DISK, path, "b2") is None
    whole = path.read_bytes()
    for at, byte in enumerate(whole):
        for rest in (b"", *(bytes([byte ^ 1 << bit]) + whole[at + 1 :] for bit in range(8))):
            path.unlink()
            path.write_bytes(whole[:at] + rest)
            with suppress(ValueError):
                assert record.load(DISK, path, "a1") == saved


def test_a_file_that_cannot_be_looked_up_is_not_missing(path):
    assert record.load(DISK, path, "a1") is None
    path.symlink_to(path)
    with pytest.raises(OSError, match="symbolic links"):
        record.load(DISK, path, "a1")


@pytest.mark.parametrize(("outvoted", "parts"), [("", ()), ("it differs, in the keys", (USERS,))])
def test_a_verdict_without_parts_counts_against_the_users(path, outvoted, parts):
    path.write_text(json.dumps(OLD | {"outvoted": outvoted}))
    assert record.load(DISK, path, "a1") == ("a1", 2.5, 1.5, True, outvoted, parts)


def test_a_verdict_without_a_checksum_is_not_dismissed_for_its_member_id(path):
    path.write_text(json.dumps(OLD | {"member": "a3", "outvoted": "it differs"}))
    with pytest.raises(ValueError, match="another member"):
        record.load(DISK, path, "a1")


def test_the_file_keeps_the_fields_that_a_rollback_needs(path):
    fields = OLD | {"outvoted": "it differs"}
    record.save(DISK, path, record.Record(**fields, parts=("keys",)))
    assert json.loads(path.read_text()).items() >= fields.items()
