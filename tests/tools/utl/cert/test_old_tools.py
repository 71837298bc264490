"""``cert renew`` on files as other tools have made them. OpenSSL judges the results."""

import shutil
import ssl
from datetime import UTC, datetime, timedelta
from itertools import product
from pathlib import Path

import pytest

from kvorum.net.tls.der import BIT_STRING, EXTENSIONS_TAG, SEQUENCE, fields, filled
from kvorum.tools.utl.cert.files import read_chain
from kvorum.tools.utl.cert.hierarchy import Hierarchy
from tests.tools.utl.cert.conftest import contents, load
from tests.tools.utl.cert.test_files import EC, openssl

VERSION_TAG = 0xA0
CA = "basicConstraints=CA:TRUE\n"
NO_IDENTIFIERS = "subjectKeyIdentifier=none\nauthorityKeyIdentifier=none\n"
BY_SERIAL = "authorityKeyIdentifier=keyid,issuer:always\n"
ROOTS = {
    "SHA-1": ({"options": "-sha1"}, BY_SERIAL),
    "MD5, version 1": ({"options": "-md5", "key": "rsa:2048", "extensions": ""}, BY_SERIAL),
    "PSS": ({"options": "-sha1 -sigopt rsa_padding_mode:pss", "key": "rsa:2048"}, ""),
    "serial 0": ({"options": "-set_serial 0", "extensions": CA + BY_SERIAL}, BY_SERIAL),
    "long serial": ({"options": "-set_serial 0x" + "f" * 40}, BY_SERIAL),
    "no key identifier": ({"extensions": CA + NO_IDENTIFIERS}, "2.5.29.35=DER:30:04:80:02:01:02\n"),
    "Latin-1": ({"subject": "/O=Müller/CN=ca"}, ""),
    "T61": ({"subject": "/CN=etcd_ca+OU=a/emailAddress=a@example.com"}, BY_SERIAL),
}


def make(name, issuer="", *, extensions=CA, options="", key=EC, subject="", has_ended=False):
    """Write a certificate that expires in ten days or ended yesterday, as OpenSSL 1.0 would."""
    Path("../config").write_text("[req]\ndistinguished_name=name\nstring_mask=default\n[name]\n")
    Path("../extensions").write_text(extensions)
    request = f"-config ../config -utf8 -subj {subject or '/CN=' + name} -out ../request"
    openssl(f"req -newkey {key} -nodes -keyout {name}.key {request}")
    signer = f"-CA {issuer}.crt -CAkey {issuer}.key -CAcreateserial" if issuer else f"-signkey {name}.key"
    options += " -extfile ../extensions" if extensions else ""
    openssl(f"x509 -req -in ../request -days 10 {signer} -out {name}.crt {options}")
    if has_ended or not extensions:
        digest = next((word for word in options.split() if word in ("-md5", "-sha1")), "-sha256")
        as_old_openssl(Path(f"{name}.crt"), f"{digest} -sign {issuer or name}.key", extensions, has_ended)


def as_old_openssl(path, signer, extensions, has_ended):
    """Sign a certificate again, because OpenSSL 3.5 always writes version 3 and refuses ``-days -1``."""
    body, algorithm, _ = fields(ssl.PEM_cert_to_DER_cert(path.read_text()))
    parts = [part for part in fields(body) if extensions or part[0] not in (VERSION_TAG, EXTENSIONS_TAG)]
    if has_ended:
        begin, end = fields(validity := parts[4 if extensions else 3])
        yesterday = f"{datetime.now(UTC) - timedelta(days=1):%y%m%d%H%M%SZ}".encode()
        parts[parts.index(validity)] = filled(validity, begin, filled(end, yesterday))
    Path("../body").write_bytes(body := filled(body, *parts))
    openssl(f"dgst {signer} -out ../signature ../body")
    signature = filled(BIT_STRING, b"\0", Path("../signature").read_bytes())
    path.write_text(ssl.DER_cert_to_PEM_cert(filled(SEQUENCE, body, algorithm, signature)))


def is_renewed(path):
    soon = datetime.now(UTC) + timedelta(days=50)
    return all(one.parsed.not_valid_after_utc > soon for one in read_chain(Path(path)))


@pytest.mark.parametrize("kind", ROOTS)
def test_old_and_new_files_fit_in_any_combination(cert, kind):
    root, extensions = ROOTS[kind]
    make("ca", **root)
    make("app", "ca", extensions=extensions)
    shutil.copytree(".", "../old")
    assert not cert("renew --ca --days 100").stderr
    assert all(map(is_renewed, ("ca.crt", "app.crt")))
    assert not cert("create-client new").stderr + cert("list").stderr
    for folder in (".", "../old"):
        openssl(f"verify -CAfile {folder}/ca.crt app.crt ../old/app.crt new.crt")


def test_a_root_that_ends_before_it_begins_is_extended(cert):
    make("ca", options="-set_serial 0", extensions=CA + NO_IDENTIFIERS, has_ended=True)
    make("app", "ca", extensions="")
    cert("renew", refused="renew --ca")
    cert("renew --ca")
    openssl("verify -CAfile ca.crt app.crt")


def test_an_intermediate_ca_is_extended_with_the_key_of_its_root(cert, kvorumutl):
    make("ca", options="-sha1")
    make("middle", "ca", extensions=CA + BY_SERIAL)
    make("app", "middle", extensions=BY_SERIAL)
    Path("chain.pem").write_text(Path("app.crt").read_text() + Path("middle.crt").read_text())
    shutil.copytree(".", "../old")
    openssl("pkey -in ../old/ca.key -aes128 -passout pass:secret -out ca.key")
    cert("renew --ca middle.crt", refused="unencrypted key of its CA, CN=ca")
    assert cert("renew --ca --days 5").stderr.count("unencrypted key of its CA, CN=ca") == 2
    done = kvorumutl("cert", "renew", "--ca", "--days=100")
    assert done.status == 1
    assert "(CN=middle), which expires before CN=app" in done.stderr
    assert is_renewed("app.crt")
    assert cert("renew --days 20").stderr.count("have it reissued") == 2
    shutil.copy("../old/ca.key", "ca.private")
    assert not cert("renew --ca --days 100").stderr
    assert all(map(is_renewed, ("ca.crt", "middle.crt", "chain.pem")))
    for root, middle in product((".", "../old"), repeat=2):
        openssl(f"verify -CAfile {root}/ca.crt -untrusted {middle}/middle.crt app.crt ../old/app.crt")


def test_versions_of_a_root_keep_their_serial_numbers(cert):
    make("ca")
    make("app", "ca", extensions=BY_SERIAL)
    openssl("x509 -in ca.crt -signkey ca.key -set_serial 7 -days 20 -out again.crt")
    cert("renew --ca ca.crt again.crt")
    openssl("verify -CAfile ca.crt app.crt")
    assert load("again.crt").serial_number == 7


def test_the_verification_notices_a_broken_chain(cert):
    make("ca", options="-set_serial 1")
    make("app", "ca", extensions=BY_SERIAL)
    openssl("x509 -in ca.crt -signkey ca.key -set_serial 7 -out serial.crt")
    openssl("x509 -in ca.crt -signkey ca.key -set_serial 1 -subj /CN=other -out name.crt")
    ca, app, serial, name = (read_chain(Path(f"{one}.crt"))[0] for one in ("ca", "app", "serial", "name"))
    for wrong, reason in ((serial, "OpenSSL"), (name, "unknown authority")):
        with pytest.raises(ValueError, match=reason):
            Hierarchy([ca, app]).check(app, {ca.der: wrong})


def test_each_file_is_renewed_or_named(cert):
    make("foreign", options="-set_serial -5")
    make("ca")
    make("app", "ca", extensions="", subject="/CN=ca")
    text = Path("app.crt").read_text()
    forms = {
        "upper.CRT": text.encode(),
        "windows.cer": text.replace("\n", "\r\n").encode("utf-16"),
        "notepad.pem": text.encode("utf-8-sig"),
        "unmarked.pem": text.encode("utf-16-be"),
        "comment.pem": b"Subject: M\xfcller\n" + text.encode(),
        "label.pem": text.replace("CERTIFICATE", "X509 CERTIFICATE").encode(),
        "foreign.crt": Path("foreign.crt").read_bytes() + Path("ca.crt").read_bytes(),
    }
    for name, data in (forms | {"app.crt.bak": text.encode(), "serial": b"01\n"}).items():
        Path(name).write_bytes(data)
    (line,) = cert("renew --ca --days 100").stderr.splitlines()
    assert line.startswith("skipped app.crt.bak")
    assert Path("app.crt.bak").read_text() == text
    assert all(map(is_renewed, forms))
    assert Path("windows.cer").read_text("utf-16") == Path("app.crt").read_text()
    renewed = Path("app.crt").read_text()
    assert Path("notepad.pem").read_bytes() == renewed.encode("utf-8-sig")
    assert Path("unmarked.pem").read_bytes() == renewed.encode("utf-16-be")
    assert Path("comment.pem").read_bytes() == b"Subject: M\xfcller\n" + renewed.encode()
    load("app.crt").verify_directly_issued_by(load("ca.crt"))


def test_a_file_in_two_encodings_is_not_rewritten(cert):
    make("ca")
    mixed = Path("ca.crt").read_text().encode("utf-16") + b"\n"
    Path("ca.crt").write_bytes(mixed)
    cert("renew --ca --days 100", refused="it is not valid utf-16")


@pytest.mark.parametrize(
    ("root", "leaf", "cause"),
    [
        ({"options": "-set_serial -5"}, {}, "negative serial number"),
        ({}, {"options": "-sha1"}, "insecure algorithm SHA1"),
        ({"extensions": "basicConstraints=CA:FALSE"}, {}, "parent certificate cannot sign"),
    ],
)
def test_what_a_member_refuses_fails_with_its_cause(cert, root, leaf, cause):
    make("ca", **root)
    make("app", "ca", extensions="", **leaf)
    cert("renew --ca", refused=cause)


@pytest.mark.parametrize("weak", ["ca", "app"])
def test_a_short_key_is_renewed_with_a_warning(cert, weak):
    make("ca", key="rsa:1024" if weak == "ca" else EC)
    make("app", "ca", extensions="", key="rsa:1024" if weak == "app" else EC)
    assert "1024 bits" in cert("renew --ca --days 100").stderr
    assert all(map(is_renewed, ("ca.crt", "app.crt")))


def test_a_retired_ca_stays_expired_unless_it_is_named(cert):
    make("ca")
    make("retired", "ca", extensions=CA + "keyUsage=keyCertSign", has_ended=True)
    text = Path("retired.crt").read_text()
    Path("bundle.pem").write_text(Path("ca.crt").read_text() + text)
    for line in ("renew --ca", "renew --ca bundle.pem"):
        assert "(CN=retired): no renewed certificate needs" in cert(line).stderr
        assert all(text in Path(name).read_text() for name in ("retired.crt", "bundle.pem"))
    assert "renewed bundle.pem (CN=retired)" in cert("renew --ca retired.crt").stdout
    assert is_renewed("bundle.pem")


def test_a_cross_certificate_does_not_stop_an_extension(cert):
    make("ca")
    make("former")
    make("app", "ca", extensions="")
    openssl("x509 -in ca.crt -CA former.crt -CAkey former.key -days 10 -out cross.crt")
    Path("former.key").unlink()
    cert("renew --ca --days 100 ca.crt app.crt")
    assert all(map(is_renewed, ("ca.crt", "app.crt")))


def test_a_file_without_a_suffix_is_renewed_only_by_name(cert):
    make("ca", options="-days 200")
    make("app", "ca", extensions="")
    shutil.copy("app.crt", "disabled")
    assert "skipped disabled" in cert("renew --days 100").stderr
    assert not is_renewed("disabled")
    cert("renew --days 100 disabled")
    assert is_renewed("disabled")


@pytest.mark.parametrize("name", ["README", "other.cer", "other.CRT"])
def test_files_of_other_programs_do_not_stop_a_renewal(cert, name):
    for ca, leaf in (("ca", "app"), ("foreign", "ldap")):
        make(ca)
        make(leaf, ca, extensions="")
    Path("foreign.key").unlink()
    examples = [
        f"-----BEGIN {kind}-----\nMIIB\n-----END {kind}-----\n" for kind in ("CERTIFICATE", "X509 CRL")
    ]
    for text in (Path("ldap.crt").rename(name).read_text(), *examples):
        Path(name).write_text(text)
        assert f"skipped {name}" in cert("renew").stderr
        assert "renewed app.crt" in cert("renew app.crt").stdout
        assert contents(name) == {name: text.encode()}
        cert(f"renew {name}", refused=name)
