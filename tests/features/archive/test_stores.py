"""Real stores: their errors, checksums and certificates, and the retries of the tools."""

import base64
import hashlib
import secrets
import signal
import socket

import pytest

from kvorum.features.archive.errors import ArchiveError, StoreUnavailableError
from kvorum.features.archive.stores import ObjectStore, RetryingStore, open_store
from tests.features.archive.small_s3 import URL, SmallS3, error, use_store
from tests.features.archive.support import interruptible, restored_hash, unpack_sample
from tests.support.certificates import DAY, Authority
from tests.support.ports import free_port

pytestmark = pytest.mark.long


@pytest.fixture
def sample(s3, tmp_path):
    s3.load(unpack_sample(1, tmp_path / "sample"))
    return tmp_path / "sample"


def failure(request):
    with pytest.raises(ArchiveError) as raised:
        request()
    return raised.value


@pytest.mark.parametrize(
    ("response", "cause", "may_pass"),
    [
        ((403, "InvalidAccessKeyId"), "does not know the access key", False),
        ((403, "SignatureDoesNotMatch"), "the secret key is wrong", False),
        ((400, "ExpiredToken"), "renew AWS_SESSION_TOKEN", False),
        ((404, "NoSuchBucket"), "the bucket does not exist", False),
        ((301, "PermanentRedirect"), "another region; set AWS_REGION", False),
        (
            (400, "AuthorizationHeaderMalformed", "the region 'us-east-1' is wrong; expecting 'eu-west-1'"),
            "set AWS_REGION=eu-west-1",
            False,
        ),
        ((403, "RequestTimeTooSkewed"), "clock differs", False),
        ((400, "XMinioAdminBucketQuotaExceeded"), "the object store is full", False),
        ((403, "AccessDenied", "not authorized to perform: kms:Decrypt"), "permission kms:Decrypt", False),
        ((400, "Novel", "Try \x1b[2J later, ID {}"), "Try [2J later, ID ... (HTTP 400 Novel)", False),
        ((400, "RequestTimeout"), "unavailable or overloaded (HTTP 400 RequestTimeout)", True),
    ],
)
def test_an_error_names_its_cause_in_one_line_that_stays_the_same(s3, response, cause, may_pass):
    status, *texts = response
    s3.refuse = lambda _: error(status, *(text.format(f"1{secrets.token_hex(8)}") for text in texts))
    store = open_store(URL)
    requests = (store.folders, lambda: store.put("a", b""), lambda: store.get("b"), lambda: store.delete("c"))
    errors = [failure(request) for request in requests]
    (text,) = set(map(str, errors))
    assert cause in text
    assert len(text) < 180
    assert {isinstance(each, StoreUnavailableError) for each in errors} == {may_pass}


def test_a_full_store_and_a_broken_connection_are_named(s3, monkeypatch):
    store = open_store(URL)
    s3.refuse = lambda _: error(507, "XMinioStorageFull")
    assert "the object store is full" in str(failure(lambda: store.put("a", b"")))
    s3.refuse = lambda _: "drop"
    with pytest.raises(StoreUnavailableError, match=r"the connection to the object store was interrupted$"):
        store.folders()
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{free_port()}")
    with pytest.raises(StoreUnavailableError, match=r"the object store refuses the connection$"):
        open_store(URL).folders()


def test_a_slow_transfer_succeeds_and_a_stalled_one_fails(s3):
    store, data = ObjectStore("bucket", "prod", stall_seconds=1), secrets.token_bytes(5_000_000)
    s3.pauses = [0.05] * 25
    store.put("a", data)
    assert store.get("a") == data
    s3.pauses = [0, 5]
    with pytest.raises(StoreUnavailableError, match="timed out"):
        store.get("a")


@pytest.mark.timeout(300)
@pytest.mark.slow
def test_a_large_upload_that_stalls_fails_long_before_the_time_for_its_size(monkeypatch):
    """The time for this size is 320 seconds, which is longer than the test may run."""
    with socket.create_server(("127.0.0.1", 0)) as deaf:
        use_store(monkeypatch, AWS_ENDPOINT_URL=f"http://127.0.0.1:{deaf.getsockname()[1]}")
        with pytest.raises(StoreUnavailableError, match="timed out"):
            ObjectStore("bucket", "prod", stall_seconds=20).put("a", bytes(8 << 20))


def test_a_refusal_names_the_missing_permission(s3):
    store = open_store(URL)
    s3.refuse = lambda _: error(403, "AccessDenied")
    assert "s3:ListBucket" in str(failure(lambda: store.names("a", "")))
    assert "s3:PutObject" in str(failure(lambda: store.put("a", b"")))
    assert "s3:GetObject" in str(failure(lambda: store.get("a")))
    one_key = "<Error><Key>prod/a</Key><Code>AccessDenied</Code><Message>Access Denied</Message></Error>"
    s3.refuse = lambda _: (200, f"<DeleteResult>{one_key}</DeleteResult>")
    assert "s3:DeleteObject" in str(failure(lambda: store.delete(["a"])))


@pytest.mark.parametrize(
    ("name", "value", "text"),
    [
        ("AWS_ACCESS_KEY_ID", "dummy\n", "a line break"),
        ("AWS_REGION", "eu-west-1 ", "a space"),
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:port", "must be a URL"),
        ("AWS_ENDPOINT_URL", "http://<host>", "must be a URL"),
        ("AWS_CA_BUNDLE", "no-such-file", "no such file"),
        ("AWS_CA_BUNDLE", __file__, "no certificate"),
    ],
)
def test_a_wrong_variable_is_refused_before_the_first_request(s3, monkeypatch, name, value, text):
    monkeypatch.setenv(name, value)
    with pytest.raises(ArchiveError, match=f"{name}.*{text}"):
        open_store(URL)


def test_uploads_have_a_checksum_unless_the_store_refuses_it(s3):
    store, sent = open_store(URL), []

    def upload(needs_checksum, refusal):
        def refuse(request):
            sent.append(request.headers["x-amz-checksum-sha256"])
            return refusal if bool(sent[-1]) != needs_checksum else None

        s3.refuse = refuse
        sent.clear()
        store.put("a", b"data")
        return sent

    checksum = base64.b64encode(hashlib.sha256(b"data").digest()).decode()
    object_lock, old_store = error(400, "InvalidRequest"), error(501, "NotImplemented")
    assert upload(True, object_lock) == [checksum]
    assert "BadDigest" in str(failure(lambda: upload(False, error(400, "BadDigest"))))
    assert upload(False, old_store)[-2:] == [checksum, None]
    assert upload(False, old_store) == [None]
    assert upload(True, object_lock) == [None, checksum]


def test_a_private_ca_is_trusted_only_if_it_is_given(monkeypatch, tmp_path):
    authority = Authority(tmp_path)

    def folders(pair, **variables):
        with SmallS3(pair) as server:
            use_store(monkeypatch, AWS_ENDPOINT_URL=server.endpoint.replace("http:", "https:"), **variables)
            return open_store(URL).folders()

    trusted = {"AWS_CA_BUNDLE": str(authority.path)}
    assert folders(authority.issue("store"), **trusted) == []
    for pair, variables, text in (
        (authority.issue("store"), {}, "not trusted; put its CA in AWS_CA_BUNDLE"),
        (authority.issue("other", hosts=["other.example"]), trusted, "not valid for the host"),
        (authority.issue("old", begins=-2 * DAY, ends=-DAY), trusted, "has expired"),
    ):
        with pytest.raises(ArchiveError, match=text) as raised:
            folders(pair, **variables)
        assert not isinstance(raised.value, StoreUnavailableError)


def test_a_restore_outlasts_errors_and_says_so_once(s3, sample, kvorumutl, tmp_path):
    expected, attempts = restored_hash(kvorumutl, sample, tmp_path / "expected"), []

    def refuse(request):
        attempts.append(request.path)
        is_early = attempts.count(request.path) <= 4  # one more than obstore makes by itself
        return error(503, "SlowDown") if is_early and "/changes/" in request.key else None

    s3.refuse = refuse
    done = kvorumutl("archive", "restore", URL, "--bump-revision=0", "--data-dir", tmp_path / "new")
    assert done.status == 0
    assert done.stderr.count("(HTTP 503 SlowDown); retrying for up to 120 s") == 1
    assert str(expected[1]) in kvorumutl("hashkv", tmp_path / "new").stdout


def test_retries_end_and_a_wrong_key_gets_none(s3):
    warnings = []
    store = RetryingStore(open_store(URL), warnings.append, 0.1)
    s3.refuse = lambda _: error(403, "InvalidAccessKeyId")
    assert "gave up" not in str(failure(store.folders))
    assert not warnings
    s3.refuse = lambda _: error(400, "RequestTimeout")
    assert "RequestTimeout); gave up after 0.1 s" in str(failure(store.folders))


def test_an_interrupt_ends_a_tool_that_is_retrying(s3, sample):
    s3.refuse = lambda request: error(503, "SlowDown") if "/changes/" in request.key else None
    with interruptible("archive", "verify", URL) as tool:
        try:
            assert "retrying" in tool.stderr.readline()
            tool.send_signal(signal.SIGINT)
            assert tool.wait(60) == 130
        finally:
            tool.kill()


def test_a_folder_that_is_gone_is_not_a_missing_file_and_errors_name_no_single_file(tmp_path):
    store = open_store(str(tmp_path / "archive"))
    with pytest.raises(StoreUnavailableError, match="mount its disk"):
        store.get("timeline/a")
    store.create()
    assert store.get("timeline/a") is None
    store.put("file", b"")
    assert str(failure(lambda: store.put("file/a/b", b""))) == str(failure(lambda: store.put("file/c", b"")))
    store.put("timeline/changes/hour/a", b"")
    store.delete(["timeline/changes/hour/a", "file"])
    assert list((tmp_path / "archive").iterdir()) == []
