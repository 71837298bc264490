"""Parsed certificates are cached, but no verdict about them is."""

import ssl
from datetime import UTC, datetime
from pathlib import Path

import pytest

from kvorum.net.tls.files import read_certificates
from kvorum.net.tls.trust import chains
from kvorum.net.tls.trust.chains import Authorities
from tests.support.certificates import Authority


class FarFuture(datetime):
    @classmethod
    def now(cls, tz: object = None) -> datetime:
        return datetime(2200, 1, 1, tzinfo=UTC)


def test_an_accepted_certificate_is_verified_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    own, namesake = Authority(tmp_path / "own"), Authority(tmp_path / "namesake")
    trusting, other = (Authorities(read_certificates(str(one.path))) for one in (own, namesake))
    shown = read_certificates(str(own.issue("client").cert))
    assert trusting.verify_client(shown)[0] is trusting.verify_client(shown)[0]
    with pytest.raises(ssl.SSLCertVerificationError, match="unknown authority"):
        other.verify_client(shown)
    monkeypatch.setattr(chains, "datetime", FarFuture)
    with pytest.raises(ssl.SSLCertVerificationError, match="expired"):
        trusting.verify_client(shown)
