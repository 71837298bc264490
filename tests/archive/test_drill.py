"""``archive verify --restore`` compares a real restore with a hash that the cluster has recorded."""

import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.long


def test_a_drill_of_an_archive_without_hashes_restores_it_but_does_not_pass(kvorumutl, tmp_path):
    subprocess.run(["tar", "xf", Path(__file__).with_name("format-1.tar.gz")], cwd=tmp_path, check=True)
    done = kvorumutl("archive", "verify", tmp_path, "--restore")
    assert done.status == 1
    assert "restored revision 7 in " in done.stdout
    assert "the result was not checked: the cluster has recorded no hash" in done.stdout
    assert "all is well" not in done.stdout
