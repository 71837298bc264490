"""A member imports a feature only if it is on."""

import json
import signal
import sys
from pathlib import Path

import pytest

from kvorum import features
from tests.support.clients.streams import metric
from tests.support.process import Program

pytestmark = pytest.mark.long

ALWAYS_ON = {"diagnostics", "locks", "scrub"}
ALL_OFF = ("--console=false", "--enable-grpc-gateway=false", "--enable-v2=false")
TURNS_ON = {
    "archive": "--archive-url={}/archive",
    "audit": "--audit-log={}/audit.log",
    "compaction": "--auto-compaction-retention=1h",
    "console": "--console",
    "gateway": "--enable-grpc-gateway",
    "maintenance": "--auto-defrag",
    "rate_limits": "--rate-limits={}/limits",
    "tracing": "--enable-distributed-tracing --distributed-tracing-address=unix:{}/collector",
    "v2": "--enable-v2",
}
REPORTING = """
import json, os, signal, sys
from kvorum.main import main

def report(*_):
    names = [name.removeprefix("kvorum.features.") for name in list(sys.modules) if ".features." in name]
    os.write(2, json.dumps({"level": "info", "msg": "imported", "names": names}).encode() + b"\\n")

signal.signal(signal.SIGWINCH, report)
main()
"""


@pytest.fixture
def imported(start_member, connect, tmp_path):
    """Returns the modules below ``features`` of a member with more flags, after it has been used."""

    def run(flags=""):
        (tmp_path / "limits").write_text("user * requests=1000\n")
        program = Program("kvorum", (sys.executable, "-c", REPORTING))
        member = start_member(program, flags=[*ALL_OFF, *flags.format(tmp_path).split()])
        connect(member).put(b"key", b"value")
        assert metric(member.url, "kvorum_audit_lost_lines_total") == 0
        member.signal(signal.SIGWINCH)
        return set(json.loads(member.wait_log('"imported"'))["names"]) - {"host", "off"}

    return run


def folders(modules):
    return {name.partition(".")[0] for name in modules}


def test_each_feature_is_always_on_or_has_a_flag():
    found = {file.parent.name for file in Path(features.__file__).parent.glob("*/feature.py")}
    assert found == ALWAYS_ON | TURNS_ON.keys()


def test_a_member_imports_nothing_that_is_off(imported):
    modules = imported()
    assert folders(modules) == ALWAYS_ON
    assert "scrub.corruption" not in modules


@pytest.mark.parametrize("feature", TURNS_ON)
def test_a_flag_imports_only_its_feature(feature, imported):
    assert folders(imported(TURNS_ON[feature])) == ALWAYS_ON | {feature}
