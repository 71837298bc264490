"""A member with the wrong ``--archive-recipient`` uploads nothing to an encrypted archive."""

import pytest
from pyrage.x25519 import Identity

from kvorum.features.archive.encryption import Recipients
from kvorum.features.archive.recipient_check import RecipientCheck
from kvorum.features.archive.stores import open_store
from tests.features.archive.support import archiving, contents, metric, unpack_sample, wait_archived
from tests.features.archive.test_failures import problems
from tests.support import process
from tests.support.cluster import forming
from tests.support.waiting import wait_until

OLD, NEW = (str(Identity.generate().to_public()) for _ in range(2))


def refusal(folder, member, *keys, members=(1, 2, 3)):
    check = RecipientCheck(open_store(str(folder)), Recipients(keys) if keys else None, member)
    return check.refusal(members, may_create=True)


def test_one_member_that_encrypts_binds_all_others_and_later_clusters(tmp_path):
    folder = tmp_path / "archive"
    assert not refusal(folder, 1)
    assert not refusal(folder, 2, OLD)
    assert f"is encrypted for {OLD}" in refusal(folder, 1)
    assert refusal(folder, 7, members=[7])
    assert not refusal(folder, 7, NEW, members=[7])


def test_the_keys_change_when_a_majority_has_the_new_ones(tmp_path):
    assert not any(refusal(tmp_path, member, OLD) for member in (1, 2, 3))
    assert not refusal(tmp_path, 1, OLD, NEW)
    assert f"most members encrypt for {OLD}" in refusal(tmp_path, 1, NEW)
    assert not refusal(tmp_path, 2, NEW)
    assert not refusal(tmp_path, 1, NEW)
    assert f"most members encrypt for {NEW}" in refusal(tmp_path, 3, OLD)


@pytest.mark.parametrize(("version", "is_encrypted"), [(1, False), (2, True)])
def test_an_archive_of_an_earlier_release_is_judged_by_its_last_changes(tmp_path, version, is_encrypted):
    (changes,) = unpack_sample(version, tmp_path / "sample").rglob("changes")
    assert bool(refusal(changes.parents[1], 1)) == is_encrypted


@pytest.mark.long
def test_a_leader_without_the_flag_leaves_the_uploads_to_a_member_that_encrypts(tmp_path):
    folder = tmp_path / "archive"
    with forming(tmp_path, [process.kvorum()] * 2) as cluster:
        encrypting, lacking = cluster.members
        encrypting.flags = (*encrypting.flags, *archiving(folder, f"--archive-recipient={OLD}"))
        lacking.flags = (*lacking.flags, *archiving(folder))
        encrypting.restart()
        wait_until(lambda: any(folder.glob("recipients/*")))
        lacking.restart()
        cluster.lead(lacking)
        wait_archived(folder, cluster.client(lacking).put(b"key", b"secret").header.revision)
        wait_until(lambda: "archive-recipient" in problems(lacking) and metric(lacking, "failures_total"))
    plain = {path.parent.name for path, data in contents(folder).items() if b"age-encryption.org" not in data}
    assert plain == {"snapshots"}
