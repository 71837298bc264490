"""Errors and warnings name the typing mistake that has caused them."""

import subprocess
import sys

import pytest

from kvorum.config.flag_table import FLAGS
from kvorum.config.flags import FlagError, parse_command_line
from kvorum.config.sources import load
from kvorum.config.typos import yaml_hint
from kvorum.member import check_config
from tests.config.test_like_etcd import run
from tests.support.process import clean_environment


@pytest.fixture
def check(tmp_path, monkeypatch, capsys):
    """Return a function that checks flags, and returns the exit code and stderr."""
    monkeypatch.chdir(tmp_path)
    return lambda *flags: (check_config.run(lambda log: load(flags, {}, log)), capsys.readouterr().err)


@pytest.mark.parametrize("typed", ["--datadir", "--DATA_DIR=x", "-data", "--data-dir\u00a0x"])
def test_an_unknown_flag_gets_the_nearest_one(typed):
    with pytest.raises(FlagError, match=r"^flag provided but not defined: .*; did you mean --data-dir\?$"):
        parse_command_line([typed], FLAGS)


def test_a_typographic_dash_is_named(check):
    assert "typographic dash" in check("\u2014name=a")[1]


@pytest.mark.parametrize("char", "\u00a0\u202f\u200b\u00ad\u3000")
@pytest.mark.parametrize(
    "line", ["name:{}a", "{}name: a", "name: a{}b", "max-wals: 5{}", "name: a\n{}\nb: c"]
)
def test_invisible_characters_in_a_file_are_named(line, char, check, tmp_path):
    (tmp_path / "c.yaml").write_bytes(f"pre-vote: true\n{line.format(char)}\n".encode())
    assert f"contains the invisible character U+{ord(char):04X}" in check("--config-file=c.yaml")[1]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_byte_order_marks_and_comments_are_not_blamed(encoding):
    data = "#\u00a0a\r\nname: a #\u00a0b\r\nb:\u00a0c".encode(encoding)
    assert yaml_hint(data) == "; line 3 contains the invisible character U+00A0 (no-break space)"


@pytest.mark.parametrize("name", ["a,b", ",a", "a=b"])
def test_a_separator_in_the_name_is_named(name, check):
    code, said = check(f"--name={name}")
    assert code == 1
    assert "a member's name cannot contain" in said


@pytest.mark.long
def test_a_start_names_the_comma_too(tmp_path):
    urls = [
        f"--{kind}-urls=http://127.0.0.1:0" for kind in ("listen-client", "advertise-client", "listen-peer")
    ]
    assert "cannot contain a comma" in run(["kvorum", "--name=a,b", *urls], tmp_path).stderr


@pytest.mark.long
@pytest.mark.parametrize(("more", "said"), [("data-dir: a", b"is valid\n"), ("", b"use a UTF-8 locale\n")])
def test_an_accented_name_in_an_ascii_locale(more, said, tmp_path):
    (tmp_path / "c.yaml").write_bytes(f"name: café\n{more}".encode())
    command = [sys.executable, "-m", "kvorum.main", "--check-config", "--config-file=c.yaml"]
    environment = clean_environment({"LC_ALL": "C", "PYTHONUTF8": "0"})
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True)
    assert done.stderr.endswith(said)
    assert 'name: "café"'.encode() in done.stdout
