"""Stores that list in their own ways or lose files, settings from environment files, and failed side jobs."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from urllib.request import urlopen

import pytest

from kvorum.features.archive.errors import ArchiveError
from kvorum.features.archive.precautions import timelines_in
from kvorum.features.archive.stores import open_store
from tests.features.archive.small_s3 import URL, SmallS3, list_as_aws, list_as_rclone, list_as_seaweedfs
from tests.features.archive.support import archiving, check_listings, metric, wait_archived
from tests.support import process
from tests.support.certificates import Authority
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def start(s3, start_member):
    return lambda *flags: start_member(process.kvorum(), flags=archiving(URL, *flags))


def problems(member):
    with urlopen(f"{member.url}/metrics", timeout=60) as response:
        lines = response.read().decode().splitlines()
    return {line.split('"')[1] for line in lines if line.startswith("kvorum_problem{") and line[-1] == "1"}


@pytest.mark.parametrize("list_keys", [list_as_aws, list_as_seaweedfs, list_as_rclone])
def test_listings_do_not_depend_on_the_store(s3, list_keys):
    s3.list_keys = list_keys
    check_listings(open_store(URL))


def test_a_restart_on_seaweedfs_continues_the_timeline(s3, start, connect):
    s3.list_keys = list_as_seaweedfs
    member = start()
    name = wait_archived(URL, 1).files.name
    member.restart()
    wait_archived(URL, connect(member).put(b"key", b"").header.revision)
    assert timelines_in(open_store(URL)) == [name]
    assert not problems(member)


def test_uploads_that_no_listing_shows_are_reported_until_one_does(s3, start):
    s3.list_keys = lambda keys, start: [key for key in list_as_aws(keys, start) if "/changes/" not in key]
    member = start()
    wait_until(lambda: "archive-missing" in problems(member))
    s3.list_keys = list_as_aws
    wait_until(lambda: "archive-missing" not in problems(member) and not metric(member, "lag_seconds"))


def test_a_snapshot_that_a_member_without_data_would_not_find_is_reported(s3, start):
    s3.list_keys = lambda keys, start: [] if "/snap" in start else list_as_aws(keys, start)
    member = start()
    member.wait_log("does not list the snapshot")
    assert "archive-missing" in problems(member)


def test_an_archive_that_is_emptied_without_a_write_is_reported_and_filled_again(s3, start):
    member = start("--archive-max-lag=100ms")
    former = wait_archived(URL, 1).files.name
    wait_until(lambda: not metric(member, "lag_seconds"))
    s3.objects.clear()
    member.wait_log("lacks files that were uploaded")
    assert wait_archived(URL, 1).files.name != former
    wait_until(lambda: problems(member) == {"archive-history"})


def test_a_note_that_cannot_be_written_stops_no_upload_and_is_not_blamed_on_the_store(s3, start, connect):
    member = start()
    client, note = connect(member), Path(member.data_dir, "member", "archive-history")
    wait_archived(URL, 1)
    member.stop()
    note.unlink()
    (note / "obstacle").mkdir(parents=True)
    member.start()
    for _ in range(2):
        wait_archived(URL, client.put(b"key", b"").header.revision)
    member.wait_log(f"cannot write {note}")
    assert (problems(member), metric(member, "failures_total")) == ({"archive-note"}, 0)
    shutil.rmtree(note)
    client.put(b"key", b"")
    wait_until(lambda: not problems(member))


def test_a_real_panic_of_obstore_is_an_error(s3, monkeypatch):
    store = open_store(URL)
    monkeypatch.setenv("AWS_SESSION_TOKEN", "a\nb")  # a large file gets a new client, which reads it
    with pytest.raises(ArchiveError, match="obstore has panicked"):
        store.put("a", bytes(5 << 20))


@pytest.mark.parametrize("library", ["obstore", "zlib"])
def test_a_member_reports_a_panic_and_continues(library, s3, connect, tmp_path):
    trigger = tmp_path / "panic"
    function = {"obstore": "obstore.store.S3Store.list", "zlib": "zlib.compress"}[library]
    (tmp_path / "sitecustomize.py").write_text(
        "import os, zlib, obstore.store\n"
        "class PanicException(BaseException): pass\n"
        f"def call(*words, real={function}, **named):\n"
        f"    if os.path.exists({str(trigger)!r}): raise PanicException('out of bounds')\n"
        "    return real(*words, **named)\n"
        f"{function} = call\n"
    )
    env = {"PYTHONPATH": os.pathsep.join(filter(None, (str(tmp_path), os.environ.get("PYTHONPATH"))))}
    with process.Member(process.kvorum(), tmp_path / "data", flags=archiving(URL), env=env) as member:
        wait_archived(URL, 1)
        trigger.touch()
        revision = connect(member).put(b"key", b"").header.revision
        member.wait_log("has panicked: out of bounds")
        trigger.unlink()
        wait_archived(URL, revision)
        wait_until(lambda: not problems(member))


def test_an_empty_variable_counts_as_not_set(s3, monkeypatch):
    for name in ("SESSION_TOKEN", "REGION", "ENDPOINT_URL_S3", "CHECKSUM_ALGORITHM", "CA_BUNDLE", "PAGER"):
        monkeypatch.setenv(f"AWS_{name}", "")
    sent = []
    s3.refuse = lambda request: sent.append(request.headers)
    open_store(URL).put("a", b"")
    assert "/us-east-1/" in sent[0]["Authorization"]
    assert "x-amz-security-token" not in sent[0]
    assert os.environ["AWS_PAGER"] == ""


@pytest.mark.parametrize(
    ("name", "value", "text"),
    [
        ("AWS_ACCESS_KEY_ID", '"dummy"', "quotes"),
        ("AWS_SECRET_ACCESS_KEY", "'dummy'", "quotes"),
        ("AWS_SECRET_ACCESS_KEY", "dummy\r", "line break"),
        ("AWS_SECRET_ACCESS_KEY", "", "empty"),
        ("AWS_SESSION_TOKEN", '""', "quotes"),
        ("AWS_REGION", "${REGION}", "name of a region"),
        ("AWS_CHECKSUM_ALGORITHM", "novel", "invalid value"),
    ],
)
def test_a_damaged_variable_is_refused_by_name_and_not_shown(s3, monkeypatch, name, value, text):
    monkeypatch.setenv(name, value)
    with pytest.raises(ArchiveError, match=f"{name} .*{text}") as raised:
        open_store(URL)
    assert "dummy" not in str(raised.value)


def test_check_config_refuses_a_quoted_url_which_would_be_a_relative_path(tmp_path):
    command = [Path(sys.executable).with_name("kvorum"), "--check-config"]
    variables = {"ETCD_ARCHIVE_URL": f'"{URL}"'}
    done = subprocess.run(command, env=variables, cwd=tmp_path, capture_output=True, text=True, timeout=60)
    assert done.returncode == 1
    assert "--archive-url: the archive's URL is enclosed in quotes" in done.stderr


def test_a_host_without_ca_certificates_needs_them_only_for_https(s3, monkeypatch, tmp_path):
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path / "none"))
    assert open_store(URL).folders() == []
    authority = Authority(tmp_path)
    with SmallS3(authority.issue("store")) as server:
        monkeypatch.setenv("AWS_ENDPOINT_URL", server.endpoint)
        with pytest.raises(ArchiveError, match=r"no CA certificates.*AWS_CA_BUNDLE"):
            open_store(URL)
        monkeypatch.setenv("AWS_CA_BUNDLE", str(authority.path))
        assert open_store(URL).folders() == []
