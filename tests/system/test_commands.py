"""One quick test for each package whose other tests are all ``long``, so that ``make test`` covers it."""

import subprocess
import sys
from pathlib import Path

from tests.support.process import clean_environment


def output_of(program, *arguments):
    command = [Path(sys.executable).with_name(program), *arguments]
    return subprocess.check_output(command, env=clean_environment(), text=True)


def test_the_tools_write_a_key_and_verify_the_files(kvorum):
    assert output_of("kvorumctl", "--endpoints", kvorum.endpoint, "put", "colour", "green") == "OK\n"
    kvorum.stop()
    assert "all is well" in output_of("kvorumutl", "verify", kvorum.data_dir)


def test_the_demo_explains_its_flag():
    assert "--members" in output_of("kvorum", "demo", "--help")


def test_the_pytest_plugin_empties_its_member_for_each_test(kvorum_shared_member):
    for _ in range(2):
        with kvorum_shared_member.fresh({}).client() as client:
            assert client.get("colour") is None
            client.put("colour", "green")
