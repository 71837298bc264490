"""The tools work where etcd's do: behind an HTTP proxy, and with a read-only root file system."""

import socket
import socketserver
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support import peers, process
from tests.support.certificates import Authority
from tests.support.clients.console import Console
from tests.support.process import Member, clean_environment

pytestmark = pytest.mark.long

CTL, UTL = (str(Path(sys.executable).with_name(name)) for name in ("kvorumctl", "kvorumutl"))
READ_ONLY = """
mount --bind "$0" "$0" && mount -t tmpfs tmpfs /dev/shm || exit 77
for folder in /tmp /var/tmp "$HOME" /usr; do
    mount --rbind "$folder" "$folder" && mount -o remount,bind,ro "$folder" || exit 77
done
cd /usr && test ! -w /tmp && """
"""Makes the places for temporary files read-only, in a private namespace. ``$0`` is a volume."""


class Tunnel(socketserver.StreamRequestHandler):
    """A proxy that demands a password, and leads each host name to 127.0.0.1."""

    rbufsize = 0

    def handle(self):
        head = b"".join(iter(self.rfile.readline, b"\r\n")).decode()
        if "\r\nProxy-Authorization: Basic YWRhOnNlY3JldA==\r\n" not in head:
            self.wfile.write(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n")
            return
        with socket.create_connection(("127.0.0.1", int(head.split()[1].rpartition(":")[2]))) as far:
            self.wfile.write(b"HTTP/1.0 200 Connection established\r\n\r\n")
            back = threading.Thread(target=copy, args=(far, self.connection))
            back.start()
            copy(self.connection, far)
            back.join()


def copy(source, target):
    with suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


@pytest.fixture
def proxy():
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Tunnel) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        yield f"127.0.0.1:{server.server_address[1]}"
        server.shutdown()


def run(*words, **variables):
    done = subprocess.run(words, env=clean_environment(variables), capture_output=True, text=True)
    return done.stdout + done.stderr


def test_the_tools_use_https_proxy(proxy, tmp_path):
    """Only the proxy knows the member's name."""
    authority = Authority(tmp_path)
    pair = authority.issue("member", hosts=["store.test"])
    member = Member(process.kvorum(), tmp_path / "data")
    plain = f"store.test:{member.client_port}"
    member.flags = (
        f"--listen-client-urls={member.url},https://{member.endpoint}",
        f"--advertise-client-urls=http://{plain}",
        f"--cert-file={pair.cert}",
        f"--key-file={pair.key}",
    )
    through = {"HTTPS_PROXY": f"http://ada:secret@{proxy}"}
    secure = (CTL, f"--endpoints=https://{plain}", f"--cacert={authority.path}", "--dial-timeout=30s")
    with member:
        assert run(*secure, "put", "colour", "green", **through) == "OK\n"
        with Console(f"--endpoints={plain}", env=through) as console:
            assert "green" in str(console.call("get", key="colour"))
            assert "error" not in console.call("v2_node", key="/")  # over HTTP/1.1
        refused = run(CTL, f"--endpoints={plain}", "--command-timeout=2s", "get", "a", HTTPS_PROXY=proxy)
    assert f"the proxy {proxy} of https_proxy: it responds with 407 proxy authentication required" in refused


@pytest.mark.slow
def test_the_tools_need_no_writable_root(kvorum, tmp_path):
    unshare = (peers.program("unshare"), "--map-root-user", "--mount")
    if subprocess.run([*unshare, "sh", "-c", READ_ONLY + "true", tmp_path], capture_output=True).returncode:
        peers.leave_out("no private mounts")
    volume = tmp_path / "volume"
    volume.mkdir()
    script = f"""set -e
        {CTL} --endpoints={kvorum.endpoint} snapshot save "$0/backup"
        {UTL} hashkv "$0/backup"
        {UTL} snapshot status - <"$0/backup"
        {UTL} snapshot restore "$0/backup" --data-dir "$0/data"
        {UTL} snapshot status "$0/data/member/snap/db"
        echo finished"""
    output = run(*unshare, "sh", "-c", READ_ONLY + script, volume)
    assert output.splitlines().count("finished") == 1, output
    assert sorted(path.name for path in volume.iterdir()) == ["backup", "data"]
