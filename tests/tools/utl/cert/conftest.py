"""A directory of certificates, and ways to inspect them and to make them expire."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key


@pytest.fixture
def cert(kvorumutl, tmp_path, monkeypatch):
    """Run ``kvorumutl cert`` in an empty directory. A command that is refused must change no file."""
    (tmp_path / "certs").mkdir()
    monkeypatch.chdir(tmp_path / "certs")

    def run(line, refused=""):
        before = contents()
        done = kvorumutl("cert", *line.split())
        assert bool(done.status) == bool(refused), done
        assert refused in done.stderr
        assert not refused or contents() == before
        return done

    return run


@pytest.fixture
def created(cert):
    cert("create m1,127.0.0.1,::1 m2,127.0.0.1 m3,127.0.0.1")
    cert("create-client root")


def contents(pattern="*"):
    return {str(path): path.read_bytes() for path in Path().rglob(pattern) if path.is_file()}


def load(path):
    return x509.load_pem_x509_certificate(Path(path).read_bytes())


def key_of(name):
    return load_pem_private_key(Path(f"{name}.key").read_bytes(), None)


def expire_everything():
    """Sign all certificates and CAs again, as if they had been made eleven years ago."""
    age = timedelta(days=11 * 365)
    for path in Path().rglob("*.crt"):
        old = load(path)
        builder = x509.CertificateBuilder().subject_name(old.subject).issuer_name(old.issuer)
        builder = builder.public_key(old.public_key()).serial_number(old.serial_number)
        builder = builder.not_valid_before(old.not_valid_before_utc - age)
        builder = builder.not_valid_after(old.not_valid_after_utc - age)
        for extension in old.extensions:
            builder = builder.add_extension(extension.value, extension.critical)
        expired = builder.sign(key_of("peer-ca" if "peer" in path.name else "ca"), SHA256())
        assert expired.not_valid_after_utc < datetime.now(UTC)
        path.write_bytes(expired.public_bytes(Encoding.PEM))
