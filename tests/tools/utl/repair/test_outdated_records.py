"""A table's digest reveals a lost write. Further damage in that table must not make old records trusted."""

from base64 import b64encode
from urllib.request import Request, urlopen

import lmdb
import pytest

from kvorum.server.checks.log_note import update_note
from kvorum.storage.mvcc.backend import Backend
from kvorum.storage.mvcc.checksum import seal, unseal
from kvorum.storage.wal.expected import LogEnd
from tests.support import process
from tests.support.clients.v2_keys import v2_set
from tests.support.process import Member
from tests.tools.utl.repair.conftest import contents, copy, database_of, overwrite, purge_log

pytestmark = pytest.mark.long


def edit(root, table, change):
    """Replace the stored bytes of each record, or delete it for None. No free page keeps a copy."""
    path = database_of(root)
    with lmdb.open(str(path), subdir=False, max_dbs=1) as file:
        with file.begin(write=True) as transaction:
            opened = file.open_db(table, transaction)
            for key, stored in list(transaction.cursor(opened)):
                transaction.delete(key, db=opened)
                if (changed := change(key, stored)) is not None:
                    transaction.put(key, changed, db=opened)
        file.copy(str(path.with_name("copy")), compact=True)
    path.with_name("copy").rename(path)


def outdate(root, table, new, old):
    edit(root, table, lambda key, stored: seal(table, key, unseal(table, key, stored).replace(new, old)))


def destroy(root, table, text):
    """Overwrite the checksum and the end of the value in each record that has a text."""
    edit(root, table, lambda key, stored: stored[:-7] + b"#" * 7 if text in key + stored else stored)


def notes_on_authentication(report):
    return "\n".join(each["note"] for each in report["losses"] if each["kind"] == "authentication")


def test_an_old_record_does_not_disable_authentication(purged, repair, out):
    outdate(purged, b"auth", b"\1", b"\0")
    destroy(purged, b"auth", b"authRevision")
    assert "enabled" in notes_on_authentication(repair(purged))
    assert contents(out).has_auth


def test_authentication_stays_disabled_if_the_digest_confirms_that(purged, repair, out):
    backend = Backend(str(database_of(purged)), clock=lambda: 0.0, synced=False)
    backend.table(b"auth").put(b"authEnabled", b"\0")
    backend.close()
    edit(purged, b"auth", lambda key, stored: b"###" + stored[3:] if key == b"authRevision" else stored)
    report = repair(purged)
    assert (report["result"], notes_on_authentication(report)) == ("incomplete", "")
    assert not contents(out).has_auth


def test_an_old_node_does_not_disable_v2_authentication(purged, repair, out):
    outdate(purged, b"v2_node", b"enabledtrue", b"enabledfalse")
    destroy(purged, b"v2_node", b"v2-green")
    report = repair(purged)
    assert "v2 API is enabled" in notes_on_authentication(report)
    assert any("check the users and roles" in each["note"] for each in report["losses"])
    assert contents(out).has_v2_auth


def test_v2_authentication_stays_enabled_if_all_its_nodes_are_damaged(purged, repair, out):
    destroy(purged, b"v2_node", b"")
    assert "v2 API is enabled" in notes_on_authentication(repair(purged))
    assert contents(out).has_v2_auth


def test_a_page_from_before_the_first_v2_user_does_not_disable_authentication(purged, repair, out):
    edit(purged, b"v2_node", lambda _, stored: stored if b"v2-green" in stored else None)
    destroy(purged, b"v2_node", b"v2-green")
    assert "v2 API is enabled" in notes_on_authentication(repair(purged))
    assert contents(out).has_v2_auth


def test_a_later_log_entry_still_disables_v2_authentication(purged, repair, out, tmp_path):
    earlier = copy(database_of(purged), tmp_path / "earlier")
    with Member(process.kvorum(), purged) as member:
        root = {"Authorization": f"Basic {b64encode('root:sécret'.encode()).decode()}"}
        urlopen(Request(f"{member.url}/v2/auth/enable", headers=root, method="DELETE")).close()
        member.stop()
    update_note(str(copy(earlier, database_of(purged))), end=LogEnd())
    outdate(purged, b"v2_node", b"enabledtrue", b"enabledfalse")
    destroy(purged, b"v2_node", b"v2-green")
    assert notes_on_authentication(repair(purged)) == ""
    assert not contents(out).has_v2_auth


@pytest.fixture
def without_users(tmp_path):
    with Member(process.kvorum(), tmp_path / "open", flags=["--snapshot-count=1"]) as member:
        for number in range(12):
            v2_set(member, f"/key{number}", value="to-be-damaged" if number < 5 else "intact")
        member.wait_log("saved snapshot")
        member.stop()
    purge_log(member.data_dir)
    return member.data_dir


def test_damaged_v2_values_do_not_enable_authentication_that_was_never_used(without_users, repair, out):
    edit(without_users, b"v2_node", lambda _, stored: stored.replace(b"to-be", b"#####"))
    report = repair(without_users)
    assert (report["result"], notes_on_authentication(report)) == ("incomplete", "")
    assert not contents(out).has_v2_auth


def test_any_difference_that_the_damaged_v2_nodes_do_not_explain_may_be_lost_users(
    without_users, repair, out
):
    """A lost write can have added the users and deleted other nodes, so that the sum hardly changes."""
    destroy(without_users, b"v2_node", b"key0")
    assert "v2 API is enabled" in notes_on_authentication(repair(without_users))
    assert contents(out).has_v2_auth


def test_the_list_says_that_a_remaining_role_may_be_outdated(purged, repair):
    outdate(purged, b"authRoles", b"permitted", b"forbidden")
    destroy(purged, b"authRoles", b"root")
    assert "remaining roles may be outdated" in notes_on_authentication(repair(purged))


def test_roles_that_the_digest_confirms_are_not_doubted(purged, repair):
    overwrite(database_of(purged), b"permitted-key")
    report = repair(purged)
    assert (report["result"], notes_on_authentication(report)) == ("incomplete", "")
