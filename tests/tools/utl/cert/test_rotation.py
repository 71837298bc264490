"""What ``kvorumutl cert rotate-ca`` does to the files. ``test_clusters.py`` has running members."""

import signal
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding

from tests.tools.utl.cert.conftest import contents, key_of, load
from tests.tools.utl.cert.test_files import EC, openssl

pytestmark = pytest.mark.long

PHASES = ("trust", "reissue", "finish")
KILLED = """
import itertools, os, sys
from kvorum.tools.utl.main import main
renames = itertools.count(1)
def kill(event, arguments):
    if event == "os.rename" and next(renames) == int(sys.argv[2]):
        os.kill(os.getpid(), 9)
sys.addaudithook(kill)
main(["cert", "rotate-ca", sys.argv[1], "--skip-host-check"])
"""


def rotate(cert, *phases):
    return [cert(f"rotate-ca {phase} --skip-host-check") for phase in phases][-1]


def named(pattern):
    return [*Path().glob(pattern), *Path().glob(f"*/{pattern}")]


def trusted(path):
    return x509.load_pem_x509_certificates(Path(path).read_bytes())


def leaves():
    return {path: load(path) for path in named("*.crt") if not path.name.endswith("ca.crt")}


def check_all_trust_each_other():
    for path, leaf in leaves().items():
        assert leaf.public_key() == key_of(path.with_suffix("")).public_key()
        for file in named("peer-ca.crt" if path.stem == "peer" else "ca.crt"):
            (ca,) = (one for one in trusted(file) if one.subject == leaf.issuer)
            leaf.verify_directly_issued_by(ca)


def check_replaced(before, old_cas):
    check_all_trust_each_other()
    for path, old in before.items():
        new = load(path)
        assert new.subject == old.subject
        assert new.public_key() != old.public_key()
        assert all(one in new.extensions for one in old.extensions if "KeyIdentifier" not in repr(one))
    for file in named("*ca.crt"):
        (ca,) = trusted(file)
        assert ca.public_key() not in [one.public_key() for one in old_cas]


@pytest.mark.parametrize("is_lost", [False, True])
def test_certificates_can_be_made_between_the_phases(cert, created, is_lost):
    before, cas = leaves(), [load("ca.crt"), load("peer-ca.crt")]
    for key in Path().glob("*ca.key") if is_lost else ():
        key.unlink()
    previous = set(contents().values())
    for phase in PHASES:
        output = rotate(cert, phase).stdout
        assert "for host in m1 m2 m3" in output
        assert ("root.crt root.key" in output) == (phase == "reissue")
        for line in (f"create x-{phase}", f"create-client u-{phase}", f"create-proxy p-{phase}"):
            cert(line)
        if not (is_lost and phase == "trust"):
            cert("renew --ca")
        check_all_trust_each_other()
    check_replaced(before, cas)
    assert previous <= set(contents().values())


def test_a_phase_out_of_order_changes_nothing(cert, created):
    cert("rotate-ca", refused="give one of trust, reissue, finish")
    cert("rotate-ca trust --certs-dir none", refused="none")
    for due in (*PHASES, "trust"):
        for phase in set(PHASES) - {due}:
            cert(f"rotate-ca {phase}", refused=f"next is: kvorumutl cert rotate-ca {due}")
        rotate(cert, due)


@pytest.mark.slow
@pytest.mark.parametrize("rename", [3, 8])
def test_an_interrupted_phase_can_be_repeated(cert, created, rename):
    for suffix in (".crt", ".key"):  # two hosts share a pair
        Path(f"m1/server{suffix}").copy(f"m3/server{suffix}")
    before, cas = leaves(), [load("ca.crt"), load("peer-ca.crt")]
    for phase in PHASES:
        count = rename + 5 if phase == "reissue" else rename
        killed = subprocess.run([sys.executable, "-c", KILLED, phase, str(count)], check=False)
        assert killed.returncode == -signal.SIGKILL
        rotate(cert, phase)
        check_all_trust_each_other()
    check_replaced(before, cas)


def test_a_revoked_certificate_is_not_reissued(cert, created):
    old, now = load("root.crt"), datetime.now(UTC)
    entry = x509.RevokedCertificateBuilder().serial_number(old.serial_number).revocation_date(now).build()
    builder = x509.CertificateRevocationListBuilder(old.issuer, now, now, [], [entry])
    crl = builder.sign(key_of("ca"), SHA256()).public_bytes(Encoding.PEM)
    cert("renew")
    pair = contents("root.???")
    Path("m1/kvorum.env").write_text("ETCD_CLIENT_CRL_FILE=/etc/kvorum/tls/clients.crl\n")
    rotate(cert, "trust")
    cert("rotate-ca reissue --skip-host-check", refused="names the revocation list")
    Path("m1/clients.crl").write_bytes(crl)
    assert "skipped root.crt: it is revoked" in rotate(cert, "reissue").stderr
    rotate(cert, "finish")
    assert "skipped root.crt" in cert("renew").stderr
    assert contents("root.???") == pair


@pytest.mark.parametrize("has_one_ca", [False, True])
def test_files_of_openssl_without_folders_are_rotated(cert, has_one_ca):
    for name in ("ca", "peer-ca"):
        openssl(f"req -x509 -newkey {EC} -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt")
    for suffix in (".crt", ".key") if has_one_ca else ():
        Path(f"ca{suffix}").copy(f"peer-ca{suffix}")
    for name, ca, key in (("server", "ca", "rsa:2048"), ("peer", "peer-ca", EC), ("root", "ca", EC)):
        openssl(
            f"req -x509 -newkey {key} -nodes -CA {ca}.crt -CAkey {ca}.key -subj /CN={name}"
            f" -addext subjectAltName=DNS:a,DNS:b -keyout {name}.key -out {name}.crt"
        )
    Path("both.pem").write_bytes(Path("server.crt").read_bytes() + Path("server.key").read_bytes())
    Path("root.key").unlink()
    before, cas = leaves(), [load("ca.crt"), load("peer-ca.crt")]
    assert "for host in a b;" in rotate(cert, "trust").stdout
    cert("rotate-ca reissue", refused="--skip-host-check")
    rotate(cert, "reissue", "finish")
    check_replaced(before, cas)
    assert key_of("server").key_size == 2048
    assert Path("both.pem").read_bytes() == Path("server.crt").read_bytes() + Path("server.key").read_bytes()
    openssl("verify -x509_strict -CAfile ca.crt ca.crt")
    openssl("verify -CAfile ca.crt server.crt root.crt")
