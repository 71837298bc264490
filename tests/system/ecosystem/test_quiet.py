"""The verdict of the quiet run."""

import pytest

from tests.system.ecosystem.quiet.comparison import judge


@pytest.mark.parametrize(
    ("user", "ours", "etcds", "counts"),
    [
        pytest.param("Go", [None, "x"], [None, None], (1, 1, 0), id="only on Kvorum"),
        pytest.param("Go", [None, None], [None, "x"], (2, 0, 0), id="only on etcd"),
        pytest.param("Go", [None, "x"], [None, "x"], (1, 0, 1), id="on both"),
        pytest.param("Go", [None, "x"], ["x", None], (1, 1, 0), id="at different moments"),
        pytest.param("Go", ["x", "x"], ["x", "x"], (0, 2, 0), id="always"),
        pytest.param("Go", [None, "x"], [], (1, 1, 0), id="no run on etcd"),
        pytest.param("kvorum.client", [None, "x"], [None, "x"], (1, 1, 0), id="our library"),
    ],
)
def test_only_an_error_that_etcd_shares_is_excused(user, ours, etcds, counts):
    outcome = judge(*({(user, "put", at): error for at, error in enumerate(side)} for side in (ours, etcds)))
    assert (outcome.passed, len(outcome.failed), len(outcome.left_out)) == counts
