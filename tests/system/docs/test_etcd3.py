"""The examples and the imports in docs/using/etcd3.md work."""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from kvorum import etcd3
from tests.support.process import Member, clean_environment
from tests.system.docs.pages import blocks, page
from tests.system.docs.test_client import promised

PAGE = page("docs/using/etcd3.md")


@pytest.mark.slow
def test_programs_print_what_their_comments_say(kvorum: Member) -> None:
    programs = [block for block in blocks(PAGE) if block.language == "python"]
    assert programs
    for program in programs:
        text = program.text.replace("localhost", "127.0.0.1").replace("2379", str(kvorum.client_port))
        command = [sys.executable, "-c", text]
        done = subprocess.run(command, env=clean_environment({}), capture_output=True, text=True, check=False)
        assert (done.stderr, done.stdout) == ("", promised(program)), program.heading
        with etcd3.client("127.0.0.1", kvorum.client_port) as client:
            client.delete_prefix("/locks/")


def test_each_import_gives_the_names_of_the_one_that_it_replaces() -> None:
    rows = re.findall(r"^\| `(.*import .*)` \| `(from kvorum.*)` \|$", PAGE, re.MULTILINE)
    assert rows
    for old, new in rows:
        names: dict[str, object] = {}
        exec(new, names)
        wanted = {name.split(" as ")[-1].split(".")[0] for name in old.partition("import ")[2].split(", ")}
        assert names.keys() - {"__builtins__"} == wanted


def test_sitecustomize_moves_a_program_that_is_not_edited(kvorum: Member, tmp_path: Path) -> None:
    (block,) = (block for block in blocks(PAGE) if block.heading == "Programs that you cannot edit")
    (tmp_path / "sitecustomize.py").write_text(block.text)
    (tmp_path / "etcd3.py").write_text("raise ImportError('python-etcd3 is still installed')")
    (check,) = re.findall(r'`python -c "(.*?)"`', PAGE)
    program = f"{check}; print(etcd3.client('127.0.0.1', {kvorum.client_port}).get('a'))"
    environment = clean_environment({})
    environment["PYTHONPATH"] = f"{tmp_path}:{environment.get('PYTHONPATH', tmp_path)}"
    printed = subprocess.check_output([sys.executable, "-c", program], env=environment, text=True)
    assert printed == "kvorum.etcd3\n(None, None)\n"


def test_the_page_names_the_protobuf_that_the_package_needs() -> None:
    dependencies = tomllib.loads(page("pyproject.toml"))["project"]["dependencies"]
    (needed,) = (Requirement(one) for one in dependencies if one.startswith("protobuf"))
    assert f"`{needed}`" in PAGE
