"""PEM files load as people save them. An error names the file and the cause."""

import base64
import codecs
import sys
import tempfile
import textwrap

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from kvorum.client.security import Tls, context_for
from kvorum.member.tokens import Tokens
from kvorum.net.tls.certificate import Certificate
from kvorum.net.tls.channel import Channel
from kvorum.net.tls.contexts import server_context
from kvorum.net.tls.files import read_certificates
from kvorum.net.tls.info import TlsError, TlsInfo
from kvorum.net.tls.revocation import RevocationList
from kvorum.state.auth.tokens import TokenOptionsError
from kvorum.telemetry.logging import Logger
from tests.net.tls.chain_cases import EXPIRED, leaf, root, rsa_key, text
from tests.net.tls.test_chains import serving
from tests.support import process
from tests.support.certificates import Authority

FORMS = {
    "blank lines": lambda data: data.replace(b"\n", b"\n\n"),
    "byte order marks": lambda data: data.replace(b"-----BEGIN", codecs.BOM_UTF8 + b"-----BEGIN"),
    "Windows": lambda data: data.replace(b"\n", b"\r\n"),
    "converted twice": lambda data: data.replace(b"\n", b"\r\r\n"),
    "UTF-16": lambda data: data.decode().encode("utf-16"),
    "UTF-16 without a mark": lambda data: data.decode().encode("utf-16-le"),
    "indented": lambda data: textwrap.indent(data.decode(), "  ").encode(),
    "one line": lambda data: data.replace(b"\n", b" "),
    "comments": lambda data: data.replace(b"-----BEGIN", b"# M\xfcller\n-----BEGIN"),
}


@pytest.mark.parametrize("in_memory", [True, False])
@pytest.mark.parametrize("form", FORMS)
@pytest.mark.long
def test_saved_files_load(form, in_memory, tmp_path, monkeypatch):
    if in_memory:
        monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))  # no key may reach a disk
    else:
        monkeypatch.setattr(sys, "platform", "darwin")
    authority = Authority(tmp_path)
    middle = Authority(tmp_path, "middle", authority)
    pair = middle.issue("own")
    pair.cert.write_bytes(pair.cert.read_bytes() + middle.path.read_bytes())
    paths = pair.cert, pair.key, authority.path, middle.revoke([pair], Encoding.PEM, "revoked")
    for path in paths:
        path.write_bytes(FORMS[form](path.read_bytes()))
    cert, key, ca, revoked = map(str, paths)
    server = Channel(server_context(TlsInfo(cert, key, trusted_ca_file=ca)), server_side=True)
    client = Channel(context_for(Tls(ca, cert, key), "h2"), server_side=False, server_name="localhost")
    for _ in range(2):
        are_done = client.handshake(server.take_output()), server.handshake(client.take_output())
    assert all(are_done)
    assert server.session.context._msg_callback is None, "it would run for each record"
    own = Certificate.parse(pair.certificate.public_bytes(Encoding.DER))
    assert RevocationList.load(revoked).revocation((own,)).endswith("revoked")


@pytest.mark.parametrize("form", FORMS)
def test_saved_keys_of_tokens_load(form, tmp_path):
    own = root()
    (tmp_path / "public").write_bytes(FORMS[form](text([own])))
    (tmp_path / "private").write_bytes(FORMS[form](own.key_text))
    option = f"jwt,sign-method=ES256,pub-key={tmp_path}/public,priv-key={tmp_path}/private"
    assert Tokens(option, Logger([])).provider is not None
    (tmp_path / "private").write_bytes(FORMS[form](own.key_text[:100]))
    with pytest.raises(TokenOptionsError, match=r"no valid PEM key: .*/private$"):
        Tokens(option, Logger([]))


def test_an_authority_that_is_commented_out_is_not_trusted(tmp_path):
    kept = root()
    (tmp_path / "ca").write_bytes(b"# " + text([root()]) + text([kept]))
    assert read_certificates(str(tmp_path / "ca")) == [kept.der]


@pytest.mark.parametrize(
    ("name", "spoil", "cause"),
    [
        ("ca", lambda data: data[:200], "truncated or damaged"),
        ("ca", lambda _: b"", "is empty"),
        ("ca", base64.b64encode, "still encoded in Base64"),
        ("ca", lambda data: data + base64.encodebytes(data), "still encoded in Base64"),
        ("ca", lambda data: data[:200] + data, "truncated or damaged"),
        ("ca", lambda data: data + data.replace(b"\nM", b"\n*", 1), "only 1 of its 2"),
        ("ca", lambda _: b"<html>404</html>", "no certificate in the PEM format"),
        ("ca", lambda _: root().key_text, "no certificate in the PEM format"),
        ("cert", lambda data: data + data[:200], "only 1 of its 2"),
        ("ca", lambda data: data[:100] + data[165:], "malformed certificate"),
        ("cert", lambda data: data[:100] + data[165:], "malformed certificate"),
        ("cert", lambda _: root().der, "failed to find any PEM data"),
        ("cert", lambda _: text([leaf(root(), key=rsa_key(1024))]), "at least 2048 bits"),
        ("key", lambda data: data[:40] + data[105:], "failed to parse private key"),
        ("key", lambda _: root().key_text, "does not match"),
        ("key", lambda _: root(key=rsa_key(2048)).key_text, "type does not match"),
    ],
)
def test_an_error_names_the_file_and_the_cause(name, spoil, cause, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    own = leaf(authority := root())
    for file, data in {"ca": text([authority]), "cert": text([own]), "key": own.key_text}.items():
        (tmp_path / file).write_bytes(spoil(data) if file == name else data)
    with pytest.raises(TlsError, match=f"^{name}: .*{cause}") as of_member:
        server_context(TlsInfo("cert", "key", trusted_ca_file="ca"))
    with pytest.raises(OSError) as of_client:
        context_for(Tls("ca", "cert", "key"), "h2")
    assert str(of_client.value) == str(of_member.value)


def test_a_bundle_that_is_cut_anywhere_in_a_later_certificate_is_refused(tmp_path):
    first, second = text([root()]), text([root()]).rstrip()
    for length in range(1, len(second)):
        (tmp_path / "ca").write_bytes(first + second[:length])
        with pytest.raises(TlsError, match="ca: the file is truncated"):
            read_certificates(str(tmp_path / "ca"))


def test_the_start_names_certificates_that_cannot_be_used(tmp_path):
    own = leaf(authority := root())
    (tmp_path / "own").write_bytes(text([own]) + own.key_text)
    (tmp_path / "ca").write_bytes(text([authority, root(key=rsa_key(1024)), root(days=EXPIRED)]))
    with serving(process.kvorum(), tmp_path, tmp_path / "own", tmp_path / "ca") as (member,):
        short, expired = (record for record in member.log_records() if "certificate-number" in record)
    assert (short["file"], short["certificate-number"]) == (str(tmp_path / "ca"), 2)
    assert "1024 bits" in short["error"]
    assert "expired" in expired["error"]
