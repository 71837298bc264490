"""A flag that names a file may name a pipe, which is read once."""

import asyncio
import os
import subprocess
import threading
from contextlib import ExitStack
from urllib.request import urlopen

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from kvorum.runtime.system.changing_files import FileSource
from kvorum.runtime.system.regular_files import read_file
from tests.support import process
from tests.support.certificates import Authority
from tests.support.ports import free_port
from tests.support.process import Member, clean_environment


def named_pipe(path, data):
    """Return a pipe whose writer sends the data to one reader, and then removes it."""

    def write():
        path.write_bytes(data)
        path.unlink()

    os.mkfifo(path, 0o600)
    threading.Thread(target=write, daemon=True).start()
    return path


def test_a_number_that_is_used_for_another_pipe_is_read_again():
    for data in (b"first", b"second"):
        read, write = os.pipe()
        os.write(write, data)
        os.close(write)
        assert [read_file(f"/dev/fd/{read}") for _ in range(2)] == [data, data]
        os.close(read)


def test_a_file_is_reloaded_beside_a_pipe_that_was_read_but_never_from_a_new_pipe(tmp_path):
    file, errors = tmp_path / "file", []
    paths = [str(named_pipe(tmp_path / "pipe", b"piped ")), str(file)]

    def reloaded():
        file.write_bytes(b"old")
        source = FileSource(paths, lambda: b"".join(map(read_file, paths)), errors.append)
        assert not source.is_stale()
        return source

    async def until(source, condition):
        while not condition():
            await source.fresh()
            await asyncio.sleep(0.01)

    source = reloaded()
    file.write_bytes(b"renewed")
    asyncio.run(until(source, lambda: source.latest == b"piped renewed"))
    source = reloaded()
    file.unlink()
    os.mkfifo(file)
    asyncio.run(until(source, lambda: errors))
    assert (source.latest, errors[0].strerror) == (b"piped old", "Not a regular file")


@pytest.mark.long
def test_a_member_reads_all_its_files_from_named_pipes(tmp_path):
    authority = Authority(tmp_path / "keys")
    pair, revoked = authority.issue("own"), authority.issue("revoked")
    files = pair.cert, pair.key, authority.path, authority.revoke([revoked], Encoding.PEM, "list")
    cert, key, ca, crl = (named_pipe(tmp_path / file.name, file.read_bytes()) for file in files)
    config = tmp_path / "config"
    member = Member(
        process.kvorum(),
        tmp_path / "data",
        flags=[f"--config-file={config}"],
        client_scheme="https",
        peer_scheme="https",
    )
    section = f"{{cert-file: {cert}, key-file: {key}, trusted-ca-file: {ca}, crl-file: {crl}}}"
    text = (
        f"data-dir: {member.data_dir}\nlisten-client-urls: {member.url}\n"
        f"listen-peer-urls: {member.peer_url}\n"
        f"client-transport-security: {section}\npeer-transport-security: {section}\n"
        f"auth-token: jwt,sign-method=ES256,priv-key={key}\n"
    )
    named_pipe(config, text.encode())
    with member:
        for url in (member.url, member.peer_url):
            with urlopen(f"{url}/version", context=authority.context(pair)) as response:
                assert response.status == 200
            with pytest.raises(OSError):
                urlopen(f"{url}/version", context=authority.context(revoked))
        assert "failed to reload" not in member.log_tail(1000)


@pytest.mark.long
def test_the_proxies_and_the_console_read_the_output_of_commands(tmp_path):
    authority = Authority(tmp_path)
    pair = authority.issue("own", common_name="")
    flags = [f"--cert-file={pair.cert}", f"--key-file={pair.key}", f"--trusted-ca-file={authority.path}"]
    cert, key, ca = "<(cat own.pem)", "/dev/stdin", "<(cat authority.pem)"
    served, dialed = (
        f"--cert-file {cert} --key-file {key} --trusted-ca-file {ca}",
        f"--cert {cert} --key {key}",
    )
    with (
        Member(process.kvorum(), tmp_path / "data", flags=flags, client_scheme="https") as member,
        ExitStack() as stack,
    ):
        grpc, v2, console = (f"127.0.0.1:{free_port()}" for _ in range(3))
        to_member = f"--endpoints={member.url} {dialed} --cacert {ca}"
        for words, ready, url in (
            (
                f"grpc-proxy start --listen-addr={grpc} {served} {to_member}",
                "started gRPC",
                f"{grpc}/metrics",
            ),
            (
                f"--proxy=on --listen-client-urls=https://{v2} {served}"
                f" --initial-cluster=a={member.peer_url}",
                "started listening",
                f"{v2}/v2/keys",
            ),
            (f"console --listen-addr={console} {to_member}", "Open this address", ""),
        ):
            command = [
                "bash",
                "-c",
                f'exec "$@" {words} < <(cat own-key.pem)',
                "-",
                *process.kvorum().command,
            ]
            program = stack.enter_context(
                subprocess.Popen(
                    command, cwd=tmp_path, env=clean_environment(), stderr=subprocess.PIPE, text=True
                )
            )
            stack.callback(program.kill)
            assert any(ready in line for line in program.stderr), words
            if url:
                with urlopen(f"https://{url}", context=authority.context(pair)) as response:
                    assert response.status == 200
