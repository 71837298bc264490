"""Refuses TLS settings that ask for a protection which the listeners would not give.

A plain URL on a loopback address or a Unix socket is not insecure, because no other host can reach it.
"""

from collections.abc import Sequence

from kvorum.base.urls import Url, is_loopback
from kvorum.net.tls.info import TlsError, TlsInfo


def refuse_insecure_settings(kind: str, info: TlsInfo, urls: Sequence[Url]) -> None:
    """Raise TlsError for a setting of the ``client`` or ``peer`` listeners that would not take effect."""
    twin = "peer-" if kind == "peer" else ""
    restrictions = {
        f"--{twin}client-cert-auth": info.client_cert_auth,
        f"--{kind}-cert-allowed-cn": info.allowed_cns,
        f"--{kind}-cert-allowed-hostname": info.allowed_hostnames,
        f"--{kind}-crl-file": info.crl_file,
    }
    flag = next(filter(restrictions.get, restrictions), "")
    if flag and (exposed := exposed_urls(urls)):
        raise TlsError(
            f"{flag} has no effect at {exposed[0]}, which other hosts can reach without a certificate;"
            " write https or a loopback address, or remove the flag"
        )
    if flag and not info.trusted_ca_file and any(url.secure for url in urls):
        raise TlsError(f"{flag} needs --{twin}trusted-ca-file, which says whose certificates count")


def refuse_unused_certificate(info: TlsInfo, urls: Sequence[Url], metrics_urls: Sequence[Url]) -> None:
    """Raise TlsError if a member has TLS files for clients, but serves other hosts only in plain text.

    The files for peers are exempt, because they also serve the connections to members that have ``https``.
    """
    is_used = any(url.secure for url in (*urls, *metrics_urls))
    if (info.cert_file or info.trusted_ca_file) and not is_used and (exposed := exposed_urls(urls)):
        flag = "--auto-tls" if info.self_signed else "--cert-file" if info.cert_file else "--trusted-ca-file"
        raise TlsError(
            f"{flag} has no effect, because no client URL has TLS;"
            f" write https in {exposed[0]}, or remove the TLS flags for clients"
        )


def exposed_urls(urls: Sequence[Url]) -> list[Url]:
    """Return the URLs that other hosts can reach without TLS."""
    return [url for url in urls if not (url.secure or url.is_unix or is_loopback(url.host))]
