"""``--archive-recipient``: members encrypt with public keys, and only the tools can decrypt."""

import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from pyrage import x25519

from kvorum.features.archive.encryption import Identities, Recipients
from kvorum.features.archive.errors import ArchiveError, DamagedError
from kvorum.features.archive.files import TimelineFiles
from kvorum.features.archive.stores import open_store
from tests.features.archive.support import (
    archiving,
    contents,
    restored_hash,
    unpack_sample,
    wait_archived,
    wait_hashed,
)
from tests.support import process
from tests.support.client import Client
from tests.support.peers import program
from tests.support.process import Member

pytestmark = pytest.mark.long

OLD, SPARE, NEW, STRANGER = (x25519.Identity.generate() for _ in range(4))


def key_file(key):
    """Return what ``age-keygen`` writes."""
    return f"# created: 2026-12-29T10:15:00Z\n# public key: {key.to_public()}\n{key}\n"


@pytest.fixture
def identity(tmp_path):
    def flag(*keys):
        path = tmp_path / f"{'-'.join(str(key.to_public()) for key in keys)}.txt"
        path.write_text("".join(map(key_file, keys)))
        return f"--archive-identity={path}"

    return flag


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    """The snapshot and the revisions up to 3 are for OLD and SPARE, and revision 4 is for NEW and SPARE."""
    root = tmp_path_factory.mktemp("encrypted")
    folder, secret = root / "archive", os.urandom(64)  # random bytes are stored without compression
    flags = archiving(folder, *(f"--archive-recipient={key.to_public()}" for key in (OLD, SPARE)))
    with Member(process.kvorum(), root / "member", flags=flags) as member, Client(member.endpoint) as client:
        wait_archived(folder, 1)
        for value in (secret, b"3"):
            wait_archived(folder, client.put(b"key", value).header.revision)
        member.flags = archiving(folder, f"--archive-recipient={NEW.to_public()},{SPARE.to_public()}")
        member.restart()
        wait_hashed(folder, client.put(b"key", b"4").header.revision)
        hashes = {revision: (revision, client.hash_kv(revision).hash) for revision in (2, 4)}
        copy = shutil.copytree(folder, root / "copy")
        yield SimpleNamespace(**locals())


def test_the_command_of_the_manual_decrypts_each_file_with_age(running, tmp_path):
    program("age")
    manual = (Path(__file__).parents[3] / "docs" / "operating" / "backups.md").read_text()
    (command,) = re.findall(r"```sh\n([^`]*age --decrypt[^`]*)```", manual)
    (tmp_path / "key.txt").write_text(key_file(SPARE))
    (timeline,) = running.copy.glob("2*")
    identities, bodies = Identities([str(tmp_path / "key.txt")]), []
    files = TimelineFiles(open_store(str(running.copy)), timeline.name, identities=identities)
    for name in files.names():
        if not name.startswith("snapshots/"):
            environment = {**os.environ, "FILE": str(timeline / name)}
            bodies.append(subprocess.check_output(["sh", "-c", command], cwd=tmp_path, env=environment))
            assert bodies[-1] == files.read(name)
    assert any(running.secret in body for body in bodies)


def test_the_files_hide_the_data_and_each_recipient_can_restore(running, identity, kvorumutl, tmp_path):
    files = contents(running.copy)
    assert not any(running.secret in data for data in files.values())
    plain = {path.parent.name for path, data in files.items() if b"age-encryption.org/v1\n" not in data}
    assert plain == {"snapshots"}
    for number, flags in enumerate(([identity(SPARE)], [identity(OLD), identity(NEW)], [identity(NEW, OLD)])):
        assert restored_hash(kvorumutl, running.copy, tmp_path / str(number), *flags) == running.hashes[4]
    found = restored_hash(kvorumutl, running.copy, tmp_path / "past", identity(OLD), "--to-revision=2")
    assert found == running.hashes[2]


@pytest.mark.parametrize(
    ("keys", "needed"), [((), OLD), ((STRANGER,), OLD), ((NEW,), OLD), ((OLD,), NEW)], ids=range(4)
)
def test_a_restore_without_the_right_key_names_it(running, identity, kvorumutl, tmp_path, keys, needed):
    done = kvorumutl("archive", "restore", running.copy, "--data-dir", tmp_path / "new", *map(identity, keys))
    assert done.status == 1
    assert str(needed.to_public()) in done.stderr
    assert "--archive-identity" in done.stderr
    assert "damaged" not in done.stderr
    assert "SECRET" not in done.stderr
    assert not contents(tmp_path / "new")


def test_verify_says_what_it_could_not_check_and_needs_no_key_for_damage(
    running, identity, kvorumutl, tmp_path
):
    folder = shutil.copytree(running.copy, tmp_path / "archive")
    assert [kvorumutl("archive", command, folder).status for command in ("list", "prune")] == [0, 0]
    done = kvorumutl("archive", "verify", folder)
    assert done.status == 0
    assert "all is well" not in done.stdout
    assert "Add --archive-identity to check" in done.stdout
    assert "all is well" in kvorumutl("archive", "verify", folder, identity(SPARE)).stdout
    done = kvorumutl("archive", "verify", folder, identity(NEW), "-w", "json")
    (timeline,) = json.loads(done.stdout)["histories"]
    assert (done.status, timeline["complete"], len(timeline["encryption"])) == (1, True, 2)
    assert timeline["problems"] == [
        f"--archive-identity lacks the secret key for {timeline['undecrypted_files']} intact files"
    ]

    change, block = min(folder.glob("*/changes/*/*")), max(folder.glob("*/blocks/*/*"))
    change.write_bytes(change.read_bytes()[:-1])
    block.unlink()
    done = kvorumutl("archive", "verify", folder)
    assert done.status == 1
    assert f"{change.name} is damaged" in done.stdout
    assert f"{block.name} is missing" in done.stdout


def test_a_drill_needs_the_secret_key(running, identity, kvorumutl):
    done = kvorumutl("archive", "verify", running.copy, "--restore", identity(SPARE))
    assert (done.status, "match the hash" in done.stdout) == (0, True)
    done = kvorumutl("archive", "verify", running.copy, "--restore")
    assert (done.status, "the restore failed" in done.stdout) == (1, True)
    assert "--archive-identity" in done.stdout


def test_a_wrong_ciphertext_under_a_right_checksum_is_damage(tmp_path):
    (tmp_path / "key").write_text(key_file(OLD))
    keys = {
        "recipients": Recipients([str(OLD.to_public())]),
        "identities": Identities([str(tmp_path / "key")]),
    }
    files = TimelineFiles(open_store(str(tmp_path)), "timeline", **keys)
    files.write("changes/a", [b"data"])
    cut = (tmp_path / "timeline/changes/a").read_bytes()[:-33]
    (tmp_path / "timeline/changes/a").write_bytes(cut + hashlib.sha256(b"changes/a" + cut).digest())
    with pytest.raises(DamagedError, match="the right key does not decrypt it"):
        files.check("changes/a")


@pytest.mark.parametrize(
    "save",
    [
        lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
        lambda text: text.replace("\n", "\r\n").encode("utf-16"),
        lambda text: f"  {text.split()[-1]} ".encode("utf-8-sig"),
        lambda text: f"Public key: {OLD.to_public()}\n{text}# {STRANGER}\n".encode(),
    ],
)
def test_an_identity_file_is_read_as_people_save_it(tmp_path, save):
    (tmp_path / "key").write_bytes(save(key_file(OLD)))
    identities = Identities([str(tmp_path / "key")])
    assert [identities.can_decrypt([str(key.to_public())]) for key in (OLD, STRANGER)] == [True, False]


def test_a_wrong_identity_is_named_but_not_shown(tmp_path):
    for content, text in (
        (str(OLD.to_public()), "a public key cannot decrypt"),
        (str(OLD)[:-1], "incomplete"),
        ("age-encryption.org/v1\n-> scrypt", "is encrypted itself"),
    ):
        (tmp_path / "key").write_text(content)
        with pytest.raises(ArchiveError, match=text) as raised:
            Identities([str(tmp_path / "key")])
        assert str(OLD)[16:40] not in str(raised.value)
    with pytest.raises(ArchiveError, match=r"the name of a file, and not the key itself$"):
        Identities([str(OLD)])


@pytest.mark.parametrize(
    "text", ["", ",", "key.txt", "ssh-ed25519 AAAA", str(OLD.to_public())[:-1]], ids=range(5)
)
def test_a_wrong_recipient_is_refused(text):
    with pytest.raises(ArchiveError, match="is not an X25519 public key"):
        Recipients([text])


@pytest.mark.slow
@pytest.mark.parametrize("way", ["flag", "variable", "file"])
def test_a_secret_key_as_recipient_is_refused_and_never_logged(tmp_path, way):
    settings = {"data-dir": str(tmp_path / "data"), "archive-url": str(tmp_path / "archive")}
    flags, variables = [f"--{name}={value}" for name, value in settings.items()], {}
    if way == "flag":
        flags += ["--archive-recipient", key_file(OLD)]
    elif way == "variable":
        variables = {"ETCD_ARCHIVE_RECIPIENT": f"{NEW.to_public()},{OLD}"}
    else:
        (tmp_path / "config.yml").write_text(json.dumps({**settings, "archive-recipient": [str(OLD)]}))
        flags = ["--check-config", f"--config-file={tmp_path / 'config.yml'}"]
    done = subprocess.run(
        [*process.kvorum().command, *flags],
        env=process.clean_environment(variables),
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
    )
    assert done.returncode
    assert "--archive-recipient: this is a secret key" in done.stderr
    assert str(OLD)[16:40] not in done.stdout + done.stderr


def test_format_2_opens(kvorumutl, tmp_path):
    """The sample's identity is a file of ``age-keygen``, and protects nothing else."""
    sample = unpack_sample(2, tmp_path / "sample")
    flag = f"--archive-identity={sample / 'identity.txt'}"
    assert restored_hash(kvorumutl, sample / "archive", tmp_path / "new", flag) == (3, 3658747318)


def test_revert_reads_an_encrypted_archive(running, identity):
    """It writes to the cluster, but the other tests read only the copy of the archive."""
    program = Path(sys.executable).with_name("kvorumctl")
    command = [program, "--endpoints", running.member.endpoint, "revert", "key", "--to-revision=2", "--yes"]
    command += [f"--archive-url={running.copy}", identity(SPARE)]
    subprocess.run(command, check=True, env=process.clean_environment())
    assert running.client.get(b"key") == running.secret
