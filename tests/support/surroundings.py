"""Gives the tests, and the programs that they start, the same settings in every user's shell.

A test of such a setting sets it itself. ``make test-machines`` varies these, and what no process can change
for itself, such as the hosts file.
"""

import os
import re
import resource
from typing import Final

_SETTINGS: Final = re.compile(
    r"""
    (ETCD|GOFAIL_|KVORUM(?!_TEST_)).* | NOTIFY_SOCKET | INVOCATION_ID | JOURNAL_STREAM  # members and tools
    | (?i:.*_proxy) | (AWS|GRPC|OTEL)_.* | SSLKEYLOGFILE | OPENSSL_CONF  # their libraries
    | COLUMNS | LINES | .*COLOR.* | TTY_.* | LANGUAGE | LC_.*  # the form of their output
    | PYTHON(IOENCODING|UTF8|WARNINGS|SAFEPATH|UNBUFFERED) | BASH_ENV | CDPATH | POSIXLY_CORRECT
    | MAKEFLAGS | MFLAGS | MAKELEVEL | MAKE_TERM.* | GIT_(DIR|INDEX_FILE|WORK_TREE)  # an outer make or Git
    """,
    re.VERBOSE,
)
_OPEN_FILES: Final = 65_536

PROXIES: Final = {name: value for name, value in os.environ.items() if name.lower().endswith("_proxy")}
"""The user's proxy variables, for tests that download packages."""


def standardize() -> None:
    """Change the settings of this process. pytest's workers start later, and inherit them."""
    for name in list(filter(_SETTINGS.fullmatch, os.environ)):
        del os.environ[name]
    os.environ.update(LANG="C.UTF-8", TERM="xterm")
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY:  # macOS has a lower limit than it reports
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, _OPEN_FILES), hard))
