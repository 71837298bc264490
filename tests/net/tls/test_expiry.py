"""Members and proxies announce the expiry of what they really use, and stay quiet about the rest."""

import os
import re
import subprocess
import time
from contextlib import closing, suppress
from http.client import HTTPSConnection
from urllib.request import urlopen

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from kvorum.net.tls.certificate import Certificate
from kvorum.net.tls.dial import ClientTls
from kvorum.net.tls.expiry.connected_clients import ConnectedClients
from kvorum.net.tls.expiry.dates import DAY_SECONDS, CertificateExpiry
from kvorum.net.tls.expiry.monitor import CLIENT_PORT, ExpiryMonitor
from kvorum.net.tls.handshake_queue import ServerTls
from kvorum.net.tls.info import TlsInfo
from kvorum.net.tls.selfsigned import self_signed
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problems import Problems
from tests.support import process
from tests.support.certificates import DAY, Authority
from tests.support.process import Member, free_port
from tests.support.waiting import wait_until

LOG = Logger(())
LAST_DAY = {"begins": -364 * DAY, "ends": DAY}
IMMINENT = "certificate-expiry-imminent"
CLIENTS = "kvorum_client_certificate_expiry_timestamp_seconds"


def causes_after(days, info):
    problems = Problems(LOG)
    ports, outgoing = {CLIENT_PORT: [ServerTls.load(info, LOG)]}, {"peers": ClientTls.load(info, LOG)}
    ExpiryMonitor(ports, outgoing, lambda: problems).check(time.time() + days * DAY_SECONDS)
    return {problem.kind: problem.cause for problem in problems.current()}


def info_of(pair, *authorities, **options):
    bundle = pair.cert.with_name("bundle.pem")
    bundle.write_bytes(b"".join(authority.path.read_bytes() for authority in authorities))
    return TlsInfo(str(pair.cert), str(pair.key), trusted_ca_file=str(bundle), **options)


def end_of(pair):
    return pair.certificate.not_valid_after_utc.timestamp()


def series(use, kind="certificate"):
    return f'kvorum_certificate_expiry_timestamp_seconds{{kind="{kind}",position="1",use="{use}"}}'


def scrape(url, context=None):
    with suppress(OSError), urlopen(url, timeout=60, context=context) as response:
        samples = re.findall(r"^(kvorum_\S+) (\S+)$", response.read().decode(), re.MULTILINE)
        return {name: float(value) for name, value in samples}
    return {}


@pytest.mark.parametrize(("lifetime", "warning", "action"), [(365, 21, 7), (90, 21, 7), (1, 1 / 4, 1 / 12)])
def test_the_notice_is_in_proportion_to_the_lifetime(lifetime, warning, action):
    expiry = CertificateExpiry("", "", "", lifetime * DAY_SECONDS)
    for is_reached, days in ((expiry.is_due, warning), (expiry.is_urgent, action)):
        moment = (lifetime - days) * DAY_SECONDS
        assert (is_reached(moment - 1), is_reached(moment + 1)) == (False, True)


def test_a_superseded_ca_may_expire_while_the_member_runs(tmp_path):
    old, new = Authority(tmp_path, "old", ends=100 * DAY), Authority(tmp_path, "new", ends=900 * DAY)
    info = info_of(new.issue("member", ends=365 * DAY), old, new)
    assert "CN=old" in causes_after(90, info)["certificate-expiry"]
    assert causes_after(101, info) == {}


def test_a_new_ca_with_the_same_name_does_not_hide_the_one_that_signed(tmp_path):
    old, new = Authority(tmp_path / "old", ends=100 * DAY), Authority(tmp_path / "new", ends=900 * DAY)
    assert (
        "bundle.pem expired" in causes_after(101, info_of(old.issue("m", ends=365 * DAY), old, new))[IMMINENT]
    )
    assert causes_after(99, info_of(new.issue("m", ends=365 * DAY), old, new)) == {}


def test_intermediates_outgoing_certificates_and_revocation_lists_count(tmp_path):
    root = Authority(tmp_path, ends=900 * DAY)
    middle = Authority(tmp_path, "middle", root, ends=100 * DAY)
    pair, outgoing = middle.issue("member", ends=365 * DAY), root.issue("outgoing", ends=110 * DAY)
    pair.cert.write_bytes(pair.cert.read_bytes() + middle.path.read_bytes())
    files = {"client_cert_file": str(outgoing.cert), "client_key_file": str(outgoing.key)}
    info = info_of(pair, root, crl_file=str(root.revoke([], Encoding.PEM, "crl")), **files)
    assert causes_after(0, info) == {}
    assert {kind: cause.split()[0] for kind, cause in causes_after(99, info).items()} == {
        IMMINENT: "CN=middle",
        "certificate-expiry": "CN=outgoing",
        "revocation-list-expiry": info.crl_file,
    }


def test_a_self_signed_certificate_has_its_own_remedy(tmp_path):
    info = self_signed(TlsInfo(), tmp_path, ["localhost"], 1, LOG)
    assert causes_after(300, info) == {}
    assert f"delete {tmp_path} and restart" in causes_after(364, info)[IMMINENT]


@pytest.mark.parametrize(("age", "left", "is_due"), [(0.1, 0.9, False), (0.9, 0.1, True), (1, 364, True)])
def test_a_connection_may_outlive_a_short_lived_certificate(tmp_path, age, left, is_due):
    pair, clients = Authority(tmp_path).issue("app", begins=-age * DAY, ends=left * DAY), ConnectedClients()
    shown = [Certificate.parse(pair.certificate.public_bytes(Encoding.DER))]
    for lose in [clients.add(shown, "host"), clients.add(shown, "host")]:
        assert [client.is_due(end_of(pair) + 1) for client in clients.current()] == [is_due]
        lose()
    assert clients.current() == []


@pytest.mark.long
def test_a_member_warns_until_the_renewal_is_loaded_and_the_client_has_left(tmp_path):
    authority, url = Authority(tmp_path), f"http://127.0.0.1:{free_port()}"
    old, app, new = (
        authority.issue("old", **LAST_DAY),
        authority.issue("app", **LAST_DAY),
        authority.issue("new"),
    )
    flags = [f"--cert-file={old.cert}", f"--key-file={old.key}", f"--trusted-ca-file={authority.path}"]
    flags.append(f"--listen-metrics-urls={url}")
    with Member(process.kvorum(), tmp_path / "data", flags=flags, client_scheme="https") as member:
        assert str(old.cert) in member.wait_log(IMMINENT)
        with closing(HTTPSConnection(member.endpoint, context=authority.context(app))) as connection:
            connection.request("POST", "/v3/watch", '{"create_request": {"key": "YQ=="}}')
            new.cert.replace(old.cert)
            member.wait_log("tls-files")
            assert "CN=app from 127.0.0.1" in member.wait_log("client-certificate-expiry")
            values = scrape(f"{url}/metrics")
        assert (values[series("client_port")], values[CLIENTS]) == (end_of(old), end_of(app))
        assert values[series("client_port", "ca")] == end_of(authority)
        assert values[f'kvorum_problem{{kind="{IMMINENT}"}}'] == 1
        new.key.replace(old.key)
        ended = {(f'kvorum_problem{{kind="{kind}"}}', 0) for kind in (IMMINENT, "client-certificate-expiry")}
        wait_until(lambda: ended <= scrape(f"{url}/metrics").items(), "the end of both problems")
        values = scrape(f"{url}/metrics")
        assert (values[series("client_port")], values.get(CLIENTS)) == (end_of(new), None)


@pytest.mark.long
def test_a_member_that_waits_for_its_cluster_warns(tmp_path):
    pair, url = Authority(tmp_path).issue("peer", **LAST_DAY), f"http://127.0.0.1:{free_port()}"
    flags = [f"--peer-cert-file={pair.cert}", f"--peer-key-file={pair.key}", f"--listen-metrics-urls={url}"]
    member = Member(process.kvorum(), tmp_path / "data", flags=[*flags, "--auto-join"], peer_scheme="https")
    member.initial_cluster += f",absent=https://127.0.0.1:{free_port()}"
    with member.start(wait=False):
        member.wait_log(IMMINENT)
        values = scrape(f"{url}/metrics")
    assert (values["kvorum_member_joining"], values[series("peer_port")]) == (1, end_of(pair))
    assert values[f'kvorum_problem{{kind="{IMMINENT}"}}'] == 1


@pytest.mark.long
@pytest.mark.parametrize("is_grpc", [True, False])
def test_a_proxy_warns(kvorum, tmp_path, is_grpc):
    authority, address = Authority(tmp_path), f"127.0.0.1:{free_port()}"
    pair = authority.issue("proxy", **LAST_DAY)
    outgoing = authority.issue("outgoing", common_name="")
    if is_grpc:
        url, use = f"https://{address}/proxy/metrics", "connections_to_members"
        flags = ["grpc-proxy", "start", f"--endpoints={kvorum.url}", f"--listen-addr={address}"]
        flags += [f"--advertise-client-url={address}", f"--cert={outgoing.cert}", f"--key={outgoing.key}"]
    else:
        url, use = f"https://{address}/metrics", "connections_to_peers"
        flags = ["--proxy=on", f"--initial-cluster={kvorum.initial_cluster}"]
        flags += [f"--listen-client-urls=https://{address}"]
        flags += [f"--peer-cert-file={outgoing.cert}", f"--peer-key-file={outgoing.key}"]
    flags += [f"--cert-file={pair.cert}", f"--key-file={pair.key}", f"--data-dir={tmp_path / 'proxy'}"]
    # With the debug allocator, reading each of the machine's authorities would take seconds.
    environment = os.environ | {"SSL_CERT_DIR": str(tmp_path)}
    with subprocess.Popen([*process.kvorum().command, *flags], env=environment) as proxy:
        try:
            wait_until(lambda: bool(scrape(url, authority.context())), "the proxy's metrics")
            values = scrape(url, authority.context())
        finally:
            proxy.terminate()
    assert (values[series("client_port")], values[series(use)]) == (end_of(pair), end_of(outgoing))
    assert values[f'kvorum_problem{{kind="{IMMINENT}"}}'] == 1
