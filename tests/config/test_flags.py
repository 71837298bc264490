"""Go's command line syntax, and the table of flags compared with the facts."""

import csv
import inspect
import re
from dataclasses import fields
from pathlib import Path

import pytest

import kvorum
from kvorum.config.feature_gates import FLAGS_OF_GATES
from kvorum.config.flag_support import NO_EFFECT, UNSUPPORTED
from kvorum.config.flag_table import DOCUMENTED, FLAGS, RENAMED_FLAGS, SETTINGS
from kvorum.config.flags import IGNORED, FlagError, parse_command_line
from kvorum.config.settings import Config, flag_of

FACTS = Path(__file__).parents[2] / "tests" / "facts" / "flags.csv"


def test_forms() -> None:
    line = parse_command_line(
        [
            "-name",
            "a",
            "--data-dir=b",
            "--pre-vote",
            "-force-new-cluster=F",
            "--wal-dir=",
            "rest",
            "--name=c",
        ],
        FLAGS,
    )
    assert dict(line.values) == {
        "name": "a",
        "data-dir": "b",
        "pre-vote": True,
        "force-new-cluster": False,
        "wal-dir": "",
    }
    assert line.rest == ("rest", "--name=c")


def test_two_dashes_end_the_flags() -> None:
    assert parse_command_line(["--name", "a", "--", "--name=b"], FLAGS).rest == ("--name=b",)


def test_one_dash_is_a_word() -> None:
    assert parse_command_line(["-", "--name=b"], FLAGS).rest == ("-", "--name=b")


def test_a_boolean_does_not_take_the_next_word() -> None:
    assert parse_command_line(["--pre-vote", "false"], FLAGS).rest == ("false",)


def test_the_last_value_counts() -> None:
    assert parse_command_line(["--name=a", "--name=b"], FLAGS).values["name"] == "b"


@pytest.mark.parametrize("word", ["-h", "--help", "-help"])
def test_help(word: str) -> None:
    assert parse_command_line([word, "--nonsense"], FLAGS).help


@pytest.mark.parametrize("word", ["--v", "--vv", "--force", "--snapshot=x"])
def test_flags_of_etcd_0_4_are_accepted(word: str) -> None:
    assert not parse_command_line([word], FLAGS).rest


def test_empty_urls_leave_the_default() -> None:
    urls = parse_command_line(["--listen-client-urls="], FLAGS).values["listen-client-urls"]
    assert urls == FLAGS["listen-client-urls"].default_value


def test_errors_name_the_flag() -> None:
    with pytest.raises(FlagError, match=r"^flag needs an argument: -name$"):
        parse_command_line(["--name"], FLAGS)
    with pytest.raises(FlagError) as refused:
        parse_command_line(["--max-concurrent-streams=x"], FLAGS)
    reason = 'strconv.ParseUint: parsing "x": invalid syntax'
    assert str(refused.value) == f'invalid value "x" for flag -max-concurrent-streams: {reason}'


def rows() -> list[dict[str, str]]:
    with FACTS.open() as file:
        return list(csv.DictReader(file))


OTHER_DEFAULTS = {"enable-v2": "true", "backend-batch-interval": "1s"}
"""Flags whose default is not etcd's, on purpose (docs/reference/differences.md)."""


# The fact's group is empty for what only etcd 2.3 had.
def test_every_fact_is_in_the_table() -> None:
    for row in rows():
        flag = FLAGS[row["flag"]]
        shown = flag.shown_default or flag.default
        if row["flag"] in OTHER_DEFAULTS:
            assert shown == OTHER_DEFAULTS[row["flag"]] != row["default"], row["flag"]
            continue
        # a boolean or number without a default in etcd's help is false or 0
        assert shown == row["default"] or (not row["default"] and shown in ("false", "0")), row["flag"]
        if row["group"]:
            assert flag.group == row["group"], row["flag"]


SOURCE = Path(kvorum.__file__).parent
READ_THROUGH = {
    "quota_backend_bytes": "quota_bytes",
    "election_timeout_ms": "election_ticks",
    "wal_dir": "wal_path",
    "auto_compaction_retention": "compaction_retention",
    "feature_gates": "features",
    "initial_cluster": "initial_members",
    "initial_cluster_state": "verify_bootstrap",
    "log_outputs": "open_log",
    "log_level": "open_log",
    "log_format": "open_log",
    "enable_log_rotation": "open_log",
    "log_rotation_config_json": "open_log",
}
"""Fields that are used through a property or method of `Config`."""


def obeyed() -> set[str]:
    """Return the flags whose fields are used by some package."""
    modules = [path for path in SOURCE.rglob("*.py") if path.parent.name != "config"]
    text = "\n".join(path.read_text() for path in modules)
    for options in (Config.client_tls, Config.peer_tls):
        text += inspect.getsource(options.fget).replace("self.", "config.")  # type: ignore[attr-defined]
    names = [
        field.name
        for field in fields(Config)
        if field.name not in ("values", "sources", "founding_id", "follows_peers")
    ]
    return {flag_of(name) for name in names if re.search(rf"config\.{READ_THROUGH.get(name, name)}\b", text)}


@pytest.mark.long
def test_every_flag_is_used_unsupported_or_without_effect() -> None:
    done = obeyed()
    elsewhere = set(RENAMED_FLAGS) | set(FLAGS_OF_GATES) | {"debug", "config-file", "version", "check-config"}
    for name, flag in FLAGS.items():
        if flag.kind != IGNORED:
            fates = [name in part for part in (done, UNSUPPORTED, NO_EFFECT, elsewhere)]
            assert sum(fates) == 1, (name, fates)
    assert set(NO_EFFECT) | set(UNSUPPORTED) | done <= set(SETTINGS)
    assert SETTINGS.keys() - FLAGS.keys() <= done


def test_every_flag_is_explained() -> None:
    assert all(flag.help.endswith(".") and flag.group for flag in DOCUMENTED)
    assert len({flag.name for flag in DOCUMENTED}) == len(DOCUMENTED)
