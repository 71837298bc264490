"""During a rolling upgrade, each release of ``doctor`` understands the members of the other."""

import json
import subprocess
import sys

import pytest

from tests.support import process
from tests.support.waiting import wait_until
from tests.system.repair.support import FAST, started, wipe
from tests.system.upgrades.old_releases import LAST_RELEASE, release, source_of

pytestmark = pytest.mark.slow

CTL = "import sys; from kvorum.tools.ctl.main import main; sys.exit(main())"


@pytest.mark.parametrize("is_doctor_old", [False, True])
def test_doctor_prints_the_advice_of_the_other_release(form, is_doctor_old):
    program = process.kvorum() if is_doctor_old else release(LAST_RELEASE)
    cluster, _ = started(form, [program] * 3, FAST)
    _, gone, emptied = cluster.members
    env = process.clean_environment({"PYTHONPATH": str(source_of(LAST_RELEASE))} if is_doctor_old else {})
    endpoints = f"--endpoints={','.join(one.url for one in cluster.members)}"

    def advises(words):
        command = [sys.executable, "-c", CTL, endpoints, "doctor", "-w", "json"]
        done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
        assert done.stdout, done.stderr
        return any(words in one["advice"] for one in json.loads(done.stdout)["findings"])

    wipe(emptied)
    logged = json.loads(emptied.start(wait=False).wait_log("Procedure replace-member for m3"))["advice"]
    wait_until(lambda: advises("Procedure replace-member for m3"), "the advice for the emptied member", 60, 1)
    assert "--data-dir and --wal-dir of m3" in logged
    wipe(gone)
    wait_until(lambda: advises("Procedure force-new-cluster from m1"), "the way out", 60, 1)
