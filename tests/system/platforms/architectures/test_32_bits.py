"""A Python that says that it has 32 bits."""

import subprocess
import sys

import pytest

from kvorum import embed

pytestmark = pytest.mark.long


def run(folder, module, *words):
    code = f"import sys; sys.maxsize = 2**31 - 1; from kvorum.{module} import main; sys.exit(main())"
    return subprocess.run([sys.executable, "-c", code, *words], cwd=folder, capture_output=True, text=True)


@pytest.mark.parametrize("words", ["main", "main demo", "tools.utl.main snapshot restore backup.db"])
def test_a_command_that_needs_a_database_prints_one_line_and_writes_nothing(tmp_path, words):
    done = run(tmp_path, *words.split())
    (line,) = done.stderr.splitlines()
    assert "need a 64-bit system" in line
    assert (done.returncode, list(tmp_path.iterdir())) == (1, [])


def test_the_client_works_but_the_files_are_refused(kvorum, tmp_path):
    assert run(tmp_path, "tools.ctl.main", f"--endpoints={kvorum.endpoint}", "put", "k", "v").stdout == "OK\n"
    kvorum.stop()
    (line,) = run(tmp_path, "tools.utl.main", "status", kvorum.data_dir).stderr.splitlines()
    assert "need a 64-bit system" in line


@pytest.mark.parametrize("kind", [embed.Member, embed.LoopMember, embed.Cluster])
def test_an_embedded_member_is_refused(monkeypatch, kind):
    monkeypatch.setattr(sys, "maxsize", 2**31 - 1)
    with pytest.raises(RuntimeError, match="need a 64-bit system"):
        kind()
