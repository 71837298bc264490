"""A file of variables means what it means to systemd."""

import pytest

from kvorum.config.env_file import lines_of, read_variables, with_variables


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("A=b", "b"),
        ("\ufeff  A = b c \r\n", "b c"),
        ("A=old\n#A=comment\n;A=comment\nA=new\n", "new"),
        ("A=b # stays, as in systemd", "b # stays, as in systemd"),
        ('A="b \\"c\\" \\d"', 'b "c" \\d'),
        ("A='b\nB=\\c'", "b\nB=\\c"),
        ("A=b,\\\nc", "b,c"),
        ("A=it's", "it's"),
        ("A=\nexport B=c", ""),
    ],
)
def test_a_line_is_read_as_systemd_does(tmp_path, text, value):
    (tmp_path / "f").write_bytes(text.encode())
    assert read_variables(tmp_path / "f") == {"A": value}


def test_a_change_keeps_the_other_lines_and_any_value(tmp_path):
    values = {"A": "it's $HOME \\ #", "C": "é"}
    text = with_variables("# note\nA=1\nB='kept'\nA=2", values)
    (tmp_path / "f").write_text(text)
    assert read_variables(tmp_path / "f") == {"B": "kept", **values}
    assert text.startswith("# note\n")
    assert "B='kept'\n" in text
    assert text.endswith(lines_of({"C": "é"}))
