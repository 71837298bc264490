"""The files that ``kvorumutl cert`` writes, and what it refuses to do."""

import json
import os
import signal
import ssl
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding

from tests.support.peers import program
from tests.tools.utl.cert.conftest import contents, expire_everything, key_of, load

EC = "ec -pkeyopt ec_paramgen_curve:P-256"
KILLED_AT_THE_THIRD_RENAME = """
import itertools, os, sys
from kvorum.tools.utl.main import main
renames = itertools.count(1)
def kill(event, arguments):
    if event == "os.rename" and str(arguments[1]).endswith(".crt") and next(renames) == 3:
        os.kill(os.getpid(), 9)
sys.addaudithook(kill)
main(["cert", "renew", "--ca"])
"""


def openssl(line):
    command = [program("openssl"), *line.encode().split()]  # UTF-8 in any locale
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def test_proxies_and_gateway_clients_name_no_user_even_after_a_renewal(cert, created):
    member = contents("m1/*")
    cert("create-proxy root,10.0.0.4 m1")
    cert("create-client web --no-common-name")
    assert set(os.listdir("root")) == {"ca.crt", "proxy.crt", "proxy.key"}
    assert member.items() < contents("m1/*").items()
    cert("create-proxy other m1", refused="m1/proxy.crt already exists")
    for line in ("list", "renew"):
        assert "OU=web" in cert(line).stdout
        assert load("root/proxy.crt").subject.rfc4514_string() == "OU=root"
        assert load("web.crt").subject.rfc4514_string() == "OU=web"
        openssl("verify -x509_strict -CAfile ca.crt -purpose sslclient web.crt root/proxy.crt")
        openssl("verify -x509_strict -CAfile ca.crt -purpose sslserver -verify_ip 10.0.0.4 root/proxy.crt")


def test_a_proxy_needs_the_ca_of_the_members(cert):
    cert("create-proxy host4", refused="ca.crt is missing")


def test_keys_are_private_and_members_get_no_key_of_a_ca(created):
    assert {path.stat().st_mode & 0o777 for path in Path().rglob("*.key")} == {0o600}
    assert set(os.listdir("m1")) == {
        "ca.crt",
        "peer-ca.crt",
        "server.crt",
        "server.key",
        "peer.crt",
        "peer.key",
    }
    assert load("ca.crt").public_key() != load("peer-ca.crt").public_key()


def test_a_later_member_uses_the_existing_cas(cert, created):
    before = contents()
    cert("create m4.example.com")
    assert before.items() < contents().items()
    load("m4.example.com/peer.crt").verify_directly_issued_by(load("m1/peer-ca.crt"))


@pytest.mark.parametrize("removed", ["peer-ca.key", "ca.crt", "*ca.*"])
def test_a_ca_that_was_moved_away_is_not_replaced(cert, created, removed):
    for path in Path().glob(removed):
        path.unlink()
    cert("create m4", refused="is missing")


def test_mistakes_are_refused(cert, created):
    cert("create", refused="give each member")
    cert("create m4 m1", refused="m1 already exists")
    cert("create m4 m4", refused="twice")
    for member in ("m4:2379", "m4,", "m4,10.0.0.256", "m4=10.0.0.4"):
        cert(f"create {member}", refused="not a host name")
    cert("create-client app root", refused="root.crt already exists")
    cert("create-client ca", refused="file name")
    cert("create-client ../app", refused="file name")
    cert("create-client " + "a" * 65, refused="64 bytes")
    cert("renew --days 0", refused="--days")
    cert("renew --certs-dir=", refused="empty")
    cert("renew ca.crt", refused="needs --ca")
    cert("list root.key", refused="no certificate")
    cert("list absent", refused="no such file")
    Path("peer-ca.key").unlink()
    cert("renew", refused="key of its CA, CN=kvorum-peer-ca")
    Path("root.crt").write_bytes(Path("root.crt").read_bytes()[:200])
    cert("list", refused="cannot read root.crt")


def test_the_list_begins_with_the_first_to_expire(cert, created):
    cert("create soon,::1 --days 10")
    first, *others = json.loads(cert("list -w json").stdout)
    assert (first["subject"], first["status"], first["names"]) == ("CN=soon", "9 days left", ["soon", "::1"])
    assert {row["file"] for row in (first, *others)} == set(contents("*.crt"))
    assert "9 days left" in cert("list soon -w table").stdout


def test_a_renewal_keeps_names_keys_cas_owner_mode_and_links(cert, created, tmp_path):
    target = Path("m1/server.crt").rename(tmp_path / "linked")
    Path("m1/server.crt").symlink_to(target)
    key = Path("m1/server.key").read_bytes()
    target.write_bytes(target.read_bytes() + key)
    owner = (479, 480) if os.geteuid() == 0 else (os.geteuid(), os.getegid())
    os.chown(target, *owner)
    target.chmod(0o640)
    old, kept = load(target), contents("*.key") | contents("*ca.crt")
    cert("renew --days 500")
    cert("renew")
    new, status = load(target), target.stat()
    assert new.not_valid_after_utc - new.not_valid_before_utc == timedelta(days=500)
    assert (new.subject, list(new.extensions)) == (old.subject, list(old.extensions))
    assert (status.st_uid, status.st_gid, status.st_mode & 0o777) == (*owner, 0o640)
    assert target.read_bytes().endswith(key)
    assert kept.items() < contents().items()


def test_a_certificate_from_another_ca_with_the_same_name_is_not_signed(cert, created):
    cert("create stranger --certs-dir ../other")
    cert("renew ../other/stranger/server.crt", refused="signature")


@pytest.mark.parametrize("was_renewed", [False, True])
def test_a_revoked_certificate_stays_revoked(cert, created, was_renewed):
    old, now = load("root.crt"), datetime.now(UTC)
    entry = x509.RevokedCertificateBuilder().serial_number(old.serial_number).revocation_date(now).build()
    builder = (
        x509.CertificateRevocationListBuilder().issuer_name(old.issuer).last_update(now).next_update(now)
    )
    crl = builder.add_revoked_certificate(entry).sign(key_of("ca"), SHA256())
    if was_renewed:
        cert("renew root.crt")
        old = load("root.crt")
    Path("clients.crl").write_bytes(crl.public_bytes(Encoding.DER))
    assert "skipped root.crt" in cert("renew").stderr
    assert load("root.crt") == old


def test_an_expired_ca_is_extended_only_on_request_and_in_every_copy(cert, created):
    assert "before CN=app" in cert("create-client app --days 3700").stderr
    expire_everything()
    old, keys = load("ca.crt"), contents("*.key")
    assert {row["status"] for row in json.loads(cert("list -w json").stdout)} == {"expired"}
    for line in ("renew", "create m4", "create-client other"):
        cert(line, refused="renew --ca")
    cert("renew --ca")
    assert "expired" not in cert("list").stdout
    assert [load(path) for path in Path().glob("ca.crt.until-*")] == [old]
    assert contents("*.key") == keys


@pytest.mark.long
@pytest.mark.parametrize("kind", [EC, "rsa:2048", "ed25519"])
def test_files_from_openssl_are_renewed(cert, kind):
    new = f"req -newkey {EC} -nodes -subj /O=team/CN=app -addext subjectAltName=DNS:app,URI:spiffe://a/b"
    signer = "-CA top.pem -CAkey top-key.pem"
    openssl(f"req -x509 -newkey {kind} -nodes -subj /C=NO/CN=top -keyout top-key.pem -out top.pem")
    openssl(f"{new} -x509 {signer} -addext basicConstraints=CA:FALSE -keyout guide.key -out guide.crt")
    openssl(f"{new} -x509 {signer} -keyout default.key -out default.crt")
    openssl(f"{new} -keyout plain.key -out request")
    openssl(f"x509 -req -in request {signer} -set_serial 1 -out plain.crt")
    Path("extensions").write_text("authorityKeyIdentifier=keyid,issuer:always\n")
    openssl(f"x509 -req -in request {signer} -set_serial 2 -extfile extensions -out ../unrenewed.crt")
    before = {path: load(path) for path in contents("*.crt")}
    cert("renew --days 20")
    openssl("verify -CAfile top.pem " + " ".join(before))
    for path, old in before.items():
        renewed = load(path)
        assert renewed.serial_number != old.serial_number
        assert (renewed.subject.public_bytes(), renewed.public_key()) == (
            old.subject.public_bytes(),
            old.public_key(),
        )
        assert all(extension in list(renewed.extensions) for extension in old.extensions)
    cert("renew --ca")
    openssl("verify -x509_strict -CAfile top.pem guide.crt plain.crt ../unrenewed.crt")


@pytest.mark.long
def test_an_interrupted_renewal_leaves_usable_pairs(cert, created):
    for script in (KILLED_AT_THE_THIRD_RENAME, KILLED_AT_THE_THIRD_RENAME.replace(', "--ca"', "")):
        before = contents("*.crt")
        assert subprocess.run([sys.executable, "-c", script], check=False).returncode == -signal.SIGKILL
        assert len(contents("*.crt").items() - before.items()) == 2
        for key in Path().rglob("*.key"):
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(key.with_suffix(".crt"), key)
        for member in ("m1", "m3"):
            openssl(f"verify -x509_strict -CAfile {member}/peer-ca.crt m1/peer.crt m3/peer.crt")
    cert("renew --ca")
    assert len(set(contents("ca.crt").values())) == 1
