"""A member and the tools on an emulated ARM64 machine, which ``make test-arm64`` prepares."""

import subprocess

import pytest

from tests.support import peers
from tests.system.platforms.architectures.exchange import NATIVE, check_cluster, check_files, command_on
from tests.tidy.source import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.arm64, pytest.mark.timeout(1800)]


@pytest.fixture(scope="module")
def arm64():
    machine = (peers.program(str(ROOT / "dist/arm64/python")),)
    assert b"linux/arm64" in subprocess.check_output([*command_on(machine, "kvorum"), "--version"])
    return machine


def test_a_cluster_may_mix_architectures(arm64, tmp_path):
    check_cluster(arm64, tmp_path)


def test_the_files_of_arm64_work_here(arm64, tmp_path):
    check_files(arm64, NATIVE, tmp_path)


def test_our_files_work_on_arm64(arm64, tmp_path):
    check_files(NATIVE, arm64, tmp_path)
