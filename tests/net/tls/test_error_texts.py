"""Alerts have Go's texts under the names of all releases of OpenSSL."""

import ssl

import pytest

from kvorum.net.tls.go_error_texts import explain, refusal_kind


@pytest.mark.parametrize("prefix", ["SSLV3", "TLSV1", "TLS"])
def test_an_alert_is_recognized_with_any_prefix(prefix: str) -> None:
    error = ssl.SSLError()
    error.reason = f"{prefix}_ALERT_BAD_CERTIFICATE"
    text = explain(error, server_side=True)
    assert (text, refusal_kind(text)) == ("remote error: tls: bad certificate", "own_certificate")
