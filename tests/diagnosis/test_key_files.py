"""A file of keys is read as it or the user says, or refused."""

import json
import re
from base64 import b64decode, b64encode
from dataclasses import asdict

import pytest

from kvorum.diagnosis.key_files import FilePosition, ImportChoices, KeyFile, KeyFileError, exported_line
from kvorum.proto.kv_pb2 import KeyValue

VALUES = {b"a": 'gr\u00fcn "\u2028\r\n'.encode(), b"b": b"", b"c\xff": b"\xfe\0\1"}
RECORD = '{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1,"value":"MQ=="}'
"""As release 0.3.0 exports it."""
NO_VALUE = RECORD.replace(',"value":"MQ=="', "")
LEASED = RECORD.replace("}", ',"lease":"7"}')
ONE = {b"a": b"1"}


def in_pieces(data, choices, size):
    """Read as the console does. A browser keeps the position between two pieces."""
    values, position, ends = {}, "{}", [*range(4, len(data), size), len(data)]
    for start, end in zip([0, *ends], ends, strict=False):
        at = FilePosition(**json.loads(position))
        values |= KeyFile(data[start:end], choices, at, is_last=end == len(data)).values
        position = json.dumps(asdict(at))
        assert len(at.rest) < 300 or len(data) > 10_000
    return values


def read(text, **choices):
    """Read a file at once, and check that pieces give the same result."""
    data, chosen = text.encode(), ImportChoices(**choices)
    try:
        values = KeyFile(data, chosen).values
    except KeyFileError as error:
        if "repeat" not in str(error):
            with pytest.raises(KeyFileError, match=f"^{re.escape(str(error))}$"):
                in_pieces(data, chosen, max(7, len(data) // 100))
        raise
    assert in_pieces(data, chosen, 1) == values
    return values


def exported(is_text):
    pairs = [KeyValue(key=key, value=value, mod_revision=2) for key, value in VALUES.items()]
    return "".join(f"{exported_line(pair, len(pairs), is_text=is_text)}\n" for pair in pairs)


@pytest.mark.parametrize("is_text", [False, True])
def test_an_export_is_read_whole_or_not_at_all(is_text):
    text = exported(is_text)
    for encoding in ("utf-8", "utf-8-sig", "utf-16", "utf-16-be"):
        joined = text.replace("\n", "\r\n \r\n").encode(encoding) * 2
        assert KeyFile(joined, ImportChoices()).values == VALUES
        assert in_pieces(joined, ImportChoices(), 3) == VALUES
    for length in range(len(text) - 1):
        with pytest.raises(KeyFileError):
            read(text[:length])


@pytest.mark.parametrize(
    ("text", "choice", "answer", "values"),
    [
        ('{"key":"name","value":"blue"}', "encoding", "text", {b"name": b"blue"}),
        ('{"kvs":[{"key":"YQ==","value":"MQ=="}]}', "encoding", "base64", ONE),
        ('{"key":"a","value_base64":"MQ=="}', "encoding", "text", ONE),
        (LEASED, "leased", "skip", {}),
        (LEASED, "leased", "permanent", ONE),
        ("", "partial", True, {}),
        (exported(True).split("\n")[1], "partial", True, {b"b": b""}),
        (f'{{"kvs":[{RECORD}],"more":true}}', "partial", True, ONE),
        (f'{{"kvs":[{RECORD}],"count":2}}', "partial", True, ONE),
        (f'{{"kvs":[{NO_VALUE}],"count":1}}', "empty_values", True, {b"a": b""}),
    ],
)
def test_the_user_decides_what_a_file_leaves_open(text, choice, answer, values):
    with pytest.raises(KeyFileError) as refusal:
        read(text)
    assert refusal.value.choice == choice
    assert read(text, **{choice: answer}) == values


@pytest.mark.parametrize(
    "typed",
    [
        "blue",
        "true",
        "8080",
        "6443",
        "3600",
        "168h",
        "file",
        "None",
        "/usr/bin",
        "Server01",
        "key=",
        "c0ffee42" * 17,
    ],
)
def test_text_in_place_of_base64_needs_a_decision(typed):
    binary = KeyValue(key=b"a", value=b"\xff", mod_revision=2)
    for text in (
        RECORD,
        f'{{"header":{{"revision":2}},"kvs":[{RECORD}],"count":1}}',  # also the console of 0.4.0
        '{"key":"a","value_base64":"/w==","encoding":"text","count":1}',  # 0.4.0
        exported_line(binary, 1, is_text=False),
        exported_line(binary, 1, is_text=True),
    ):
        edited = re.sub("MQ==|/w==", typed, text)
        with pytest.raises(KeyFileError, match="may be typed text") as refusal:
            KeyFile(edited.encode(), ImportChoices())
        assert refusal.value.choice == "base64"
        with pytest.raises(KeyFileError):
            KeyFile(edited.encode(), ImportChoices("text"))
        assert KeyFile(edited.encode(), ImportChoices("base64")).values == {b"a": b64decode(typed)}
        advised = re.search('write "(.*)" there', str(refusal.value))[1]
        assert KeyFile(RECORD.replace("MQ==", advised).encode(), ImportChoices()).values == {
            b"a": typed.encode()
        }


def test_a_checksum_reveals_any_change_of_base64():
    edited = exported(False).replace('"/gAB"', '"MQ=="')
    with pytest.raises(KeyFileError, match="changed after its export"):
        read(edited)
    assert read(edited, encoding="base64") == VALUES | {b"c\xff": b"1"}


@pytest.mark.parametrize(
    "value", [b"k8s\0\n\xff", b"k8s:enc:\xff", bytes(8), bytes(range(99)), b"nil", b"a\r\n", "日本".encode()]
)
def test_what_nobody_types_needs_no_decision(value):
    assert read(RECORD.replace("MQ==", b64encode(value).decode())) == {b"a": value}


@pytest.mark.parametrize("indent", [None, 1])
def test_a_long_document_is_read_in_pieces(indent):
    texts = {f"k{number}": 'a", [ü' for number in range(9)}
    records = [{"key": key, "value": value, "encoding": "text"} for key, value in texts.items()]
    empty = [json.loads(NO_VALUE)] * 3
    values = {key.encode(): value.encode() for key, value in texts.items()}
    for document, expected in [
        ({"text": texts}, values),
        (records, values),
        ({"count": 12, "header": {"revision": 2}, "kvs": empty + records}, values | {b"a": b""}),
    ]:
        text = json.dumps(document, indent=indent)
        assert read(f"{text}\n{text}") == expected
        for wrong in (text[:-3], text.replace('"k7"', "k7"), text.replace('"k7"', '""')):
            with pytest.raises(KeyFileError):
                read(f"{text}\n{wrong}")


def test_files_that_say_what_they_hold():
    assert read(RECORD) == read(f"[{RECORD}]") == read('{"text": {"a": "1"}}') == ONE
    assert read('{"header":{"revision":1}}') == read('{"count":0}') == {}


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ('{"text": {"a": true}}', "not a string"),
        ('{"text": {"a": 8080}}', "not a string"),
        ('{"text": {"a": "1", "a": "2"}}', "'a' is repeated"),
        ('{"text": {"a": "1"}} {"text": {"a": "2"}}', "repeats the key"),
        ('{"text": {"": "1"}}', "empty key"),
        ('{"text": {"a": "\\ud800"}}', "not valid Unicode"),
        ('{"text": {}, "b": "2"}', "unknown field 'b'"),
        ('{"txet": {"a": "1"}}', "unknown field 'txet'"),
        ('{"key": "a", "value": "1", "ttl": 5}', "unknown field 'ttl'"),
        ('{"key": "a", "value": "1", "value_base64": ""}', "needs either"),
        ('{"header": {}, "count": 3}', "--count-only"),
        (RECORD, "says that it is base64"),
        ("{}", "no value"),
        ("7", "not a JSON object"),
        pytest.param("[" * 100_000, "valid JSON", id="deep"),
    ],
)
def test_a_mistake_is_named(text, cause):
    with pytest.raises(KeyFileError, match=cause):
        read(text, encoding="text")


def test_one_japanese_character_is_no_typed_word():
    assert KeyFile(RECORD.replace("MQ==", "5pel").encode(), ImportChoices()).values == {b"a": "日".encode()}
