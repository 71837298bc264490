"""The list of private interfaces is up to date. Those that no other test covers are tested here."""

import _ssl
import asyncio
import ctypes
import gc
import json
import os
import re
import ssl
import subprocess
import sys
from pathlib import Path

import pytest
import uvloop

from kvorum.base.go_json import json_string
from kvorum.base.untracked import untracked
from kvorum.net.tls.contexts import server_context
from kvorum.net.tls.info import TlsInfo
from kvorum.proto import rpc_pb2
from kvorum.runtime.scheduler import scheduler_of
from tests.support.certificates import Authority

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs/design/private-interfaces.md"
PRIVATE = re.compile(
    r"^ *(import|from) (_[a-z]|ctypes|opcode|(?!kvorum)\S+\.(_|internal))"
    r"|(?<![\w-])(sys|asyncio|events|ssl|threading|dataclasses)(\.|, \")_[a-z]|\._sslobj"
    r"|json\.detect_encoding",
    re.MULTILINE,
)


def output_of(program, **environment):
    command = [sys.executable, "-c", program]
    return subprocess.check_output(command, env=os.environ | environment, text=True, timeout=60).split()


def test_each_listed_interface_names_a_test_that_exists():
    rows = [line for line in PAGE.read_text().split("\n## Why")[0].splitlines() if line.startswith("| `")]
    assert rows
    for row in rows:
        tests = re.findall(r"\[`(test_\w+)`\]\((.+?)\)", row)
        assert tests, row
        for name, path in tests:
            assert f"def {name}(" in (PAGE.parent / path).read_text(), row


@pytest.mark.long
def test_each_module_with_a_private_name_is_listed():
    package, page = ROOT / "src/kvorum", PAGE.read_text()
    users = [path.relative_to(package) for path in package.rglob("*.py") if PRIVATE.search(path.read_text())]
    assert users
    assert [str(path) for path in users if f"`{path}`" not in page] == []


def test_the_message_callback_is_set_or_a_warning_is_logged(tmp_path, monkeypatch, caplog):
    authority = Authority(tmp_path)
    pair = authority.issue("own")
    info = TlsInfo(str(pair.cert), str(pair.key), trusted_ca_file=str(authority.path))
    assert _ssl._SSLContext._msg_callback.__get__(server_context(info)) is not None
    assert "_msg_callback" not in caplog.text
    monkeypatch.setattr(_ssl, "_SSLContext", object)
    assert server_context(info).verify_mode == ssl.CERT_REQUIRED
    assert "lacks SSLContext._msg_callback" in caplog.text


def test_a_list_stays_hidden_from_the_collector():
    keys = untracked([b"a"])
    keys += [b"b"] * 1000
    assert not gc.is_tracked(keys)


def test_python_names_its_base_executable():
    assert Path(sys._base_executable).resolve().is_relative_to(Path(sys.base_prefix).resolve())


def test_json_strings_keep_their_unicode():
    assert json_string('é"\n') == '"é\\"\\n"'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_the_encoding_of_a_text_is_detected(encoding):
    assert json.detect_encoding("# not JSON: é".encode(encoding)) == encoding


def test_uvloop_is_recognized_and_takes_attributes():
    async def check():
        loop = asyncio.get_running_loop()
        assert not isinstance(loop, asyncio.BaseEventLoop)
        assert scheduler_of(loop) is scheduler_of(loop)

    uvloop.run(check())


def test_enums_have_names():
    assert rpc_pb2.AlarmType.Name(rpc_pb2.NOSPACE) == "NOSPACE"


INVALID_TEXT = r"""
from kvorum.proto import pool, rpc_pb2
try:
    rpc_pb2.AuthenticateRequest.FromString(b"\x0a\x01\xff")
except Exception as error:
    print(pool.api_implementation.Type(), type(error).__name__)
"""


@pytest.mark.long
def test_the_parser_in_python_raises_decode_errors():
    found = output_of(INVALID_TEXT, PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION="python")
    assert found == ["python", "DecodeError"]


@pytest.mark.long
def test_the_c_library_can_return_free_memory():
    assert ctypes.CDLL(None).malloc_trim(ctypes.c_size_t(0)) in (0, 1)


FORKS_FROM_C = """
import ctypes, os
from kvorum.client.threads.uwsgi import _ForkHandlers

def fork():
    if not ctypes.PyDLL(None).fork():
        os._exit(0)
    os.wait()
    print("forked")

handlers = _ForkHandlers(lambda: print("paused"), lambda: print("resumed"))
fork()
handlers._after_fork()
fork()
"""


@pytest.mark.long
def test_fork_handlers_run_until_they_are_removed():
    assert output_of(FORKS_FROM_C) == ["paused", "resumed", "forked", "forked"]
