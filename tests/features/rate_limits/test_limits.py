"""The file of ``--rate-limits``, and the budgets that it gives."""

import re
from ipaddress import ip_network

import pytest

from kvorum.features.rate_limits.budgets import Budgets
from kvorum.features.rate_limits.limit_file import Limit, parse_rules

CLEAN = """# the limits
user zoë requests=100 bytes=1.5MB
certificate "my #1" bytes=2KiB  # a comment
address 10.0.0.0/24 unlimited
"""
RULES = {
    ("user", "zoë"): Limit(100, 1_500_000),
    ("certificate", "my #1"): Limit(size=2048),
    ("address", ip_network("10.0.0.0/24")): Limit(),
}


def test_a_file_means_the_same_however_it_is_saved():
    saved = [CLEAN.encode(coding) for coding in ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be")]
    typed = [
        CLEAN.replace("\n", "\r\n"),
        CLEAN.replace("\n", " \r\r\t").rstrip(),
        CLEAN.replace("=", " = ").replace("user ", "User\t").replace("MB", " mb/s").replace("100", "100,"),
        CLEAN.replace(' "', "\u00a0\u201c").replace('" ', "\u201d "),
        CLEAN + "\ufeff" + CLEAN,
    ]
    for data in (*saved, *map(str.encode, typed), b"# caf\xe9\n" + CLEAN.encode()):
        assert parse_rules(data) == RULES, data


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        (b"client a requests=1", "is not user, certificate or address"),
        (b"user a", "the limits are missing"),
        (b"user a requests=-1", "is not like requests=100"),
        (b"user a bytes=1M", "is not like requests=100"),
        (b"user a requests=1,000", "is ambiguous"),
        (b"user a requests=1.000", "is ambiguous"),
        (b"user a requests=1 requests=2", "given twice"),
        (b'user "a b requests=1', "closing quotation mark"),
        (b"user zo\xeb requests=1", "save the file as UTF-8"),
        (b"user first requests=2", "line 1 has other limits"),
        (b"address 10.0.0.1:2379 requests=1", "without a port"),
        (b"address 10.0.0.1/24 requests=1", "or 10.0.0.0/24 for its network"),
    ],
)
def test_an_error_names_its_line(line, problem):
    with pytest.raises(ValueError, match=f"^line 3: .*{re.escape(problem)}"):
        parse_rules(b"user first requests=1\r\n\r\n" + line)


class Clients:
    def __init__(self, text):
        self.now = 0.0
        self.budgets = Budgets(lambda: self.now)
        self.budgets.set_rules(parse_rules(text))

    def served(self, user="", certificate="", host="@", size=0):
        """Return how many of 20 requests are served."""
        return sum(self.budgets.admit(self.budgets.of(user, certificate, host), size) for _ in range(20))


def test_the_most_exact_line_of_each_kind_applies():
    clients = Clients(
        b"user * requests=3\nuser root unlimited\ncertificate bad requests=0\n"
        b"address 10.0.0.0/8 requests=5\naddress 10.0.0.7 requests=2\naddress [::1] requests=0.5"
    )
    assert [clients.served(user) for user in ("a", "b", "a", "root", "")] == [3, 3, 0, 20, 20]
    assert [clients.served(host=f"10.0.0.{last}") for last in (1, 2, 7)] == [5, 0, 2]
    assert clients.served("c", "bad") == 0
    assert clients.served("c", host="::1") == 1
    assert clients.served("c") == 2, "refused requests take nothing"
    clients.now += 100
    assert [clients.served("a"), clients.served("a", "bad")] == [3, 0]


def test_bytes_beyond_the_budget_are_a_debt_that_a_reload_keeps():
    clients = Clients(b"user a bytes=1kB")
    assert clients.served("a", size=3000) == 1
    clients.budgets.set_rules(parse_rules(b"user a bytes=1kB\nuser b requests=1"))
    clients.now += 1.9
    assert clients.served("a") == 0
    clients.now += 0.2
    assert clients.served("a", size=60) == 2
