"""The TLS options of one port. Names and texts are those of etcd's ``transport.TLSInfo``."""

from typing import NamedTuple


class TlsError(Exception):
    """Certificates, keys or options cannot be used. The text is one line, in etcd's words if it has them."""


class TlsInfo(NamedTuple):
    """etcd's ``TLSInfo``: the files and rules of a port, for serving it and for connecting to it."""

    cert_file: str = ""
    key_file: str = ""
    client_cert_file: str = ""
    """The certificate for outgoing connections; ``cert_file`` if empty."""
    client_key_file: str = ""
    trusted_ca_file: str = ""
    client_cert_auth: bool = False
    crl_file: str = ""
    allowed_cns: tuple[str, ...] = ()
    allowed_hostnames: tuple[str, ...] = ()
    skip_client_san_verify: bool = False
    cipher_suites: tuple[str, ...] = ()
    """Go's names."""
    min_version: str = "TLS1.2"
    """``TLS1.2``, ``TLS1.3`` or empty."""
    max_version: str = ""
    self_signed: bool = False
    """Whether this member made the certificate itself. Outgoing connections then accept any certificate, as
    in etcd."""

    @property
    def empty(self) -> bool:
        """Whether there is neither certificate nor key."""
        return not self.cert_file and not self.key_file

    @property
    def asks_for_certificates(self) -> bool:
        """Whether clients must show a certificate. An authority file alone is enough for that, as in etcd."""
        return self.client_cert_auth or bool(self.trusted_ca_file)

    @property
    def client_files(self) -> tuple[str, str]:
        """The certificate and key for outgoing connections."""
        if self.client_cert_file:
            return self.client_cert_file, self.client_key_file
        return self.cert_file, self.key_file

    def __str__(self) -> str:
        """Return etcd's text for its log."""
        return (
            f"cert = {self.cert_file}, key = {self.key_file}, client-cert={self.client_cert_file},"
            f" client-key={self.client_key_file}, trusted-ca = {self.trusted_ca_file},"
            f" client-cert-auth = {str(self.client_cert_auth).lower()}, crl-file = {self.crl_file}"
        )
