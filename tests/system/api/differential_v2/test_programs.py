"""A few programs of each kind. ``python -m tests.system.api.differential_v2`` runs more."""

from collections.abc import Iterator

import pytest

from tests.system.api.differential_v2.__main__ import Members
from tests.system.api.differential_v2.normal import normal_body
from tests.system.api.differential_v2.programs import SURFACES, make
from tests.system.api.differential_v2.runner import Pair
from tests.system.api.differential_v2.steps import FORM, Ask, Program, Watch

pytestmark = pytest.mark.long

SEEDS = {"keys": 8, "watches": 6, "mistakes": 8, "expiries": 1, "members": 4, "auth": 2}


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    """Start both servers."""
    members = Members(tmp_path_factory.mktemp("v2"))
    both = Pair(members)
    yield both
    both.close()
    members.close()


def compared(pair: Pair, root: str, program: Program) -> None:
    difference = pair.run(root, program)
    assert difference is None, difference


@pytest.mark.parametrize("surface", SURFACES)
def test_both_servers_give_the_same_results(surface: str, pair: Pair) -> None:
    for seed in range(1_000, 1_000 + SEEDS[surface]):
        root, program = make(surface, seed, 30)
        compared(pair, root, program)


def test_an_index_before_the_history(pair: Pair) -> None:
    """The history keeps 1,000 events. For an older index, the error names the oldest one."""
    puts = [Ask(0, "PUT", "/v2/keys/lost/a", f"value={number}", (FORM,)) for number in range(1_005)]
    looks = [Ask(1, "GET", f"/v2/keys/lost/a?wait=true&waitIndex=@{index}@") for index in (1, 5, 6, 7, 1_005)]
    compared(pair, "lost", (*puts, *looks, Watch("/v2/keys/lost/a?wait=true&waitIndex=@1006@")))


def test_a_seed_always_gives_the_same_program() -> None:
    assert [make(surface, 7, 20) for surface in SURFACES] == [make(surface, 7, 20) for surface in SURFACES]
    assert make("keys", 7, 20) != make("keys", 8, 20)


@pytest.mark.parametrize(
    "other",
    [
        b'{"action":"get","node":{"key":"/b","modifiedIndex":7,"createdIndex":6}}\n',
        b'{"action":"get","node":{"key":"/a","modifiedIndex":8,"createdIndex":6}}\n',
        b'{"action":"get","node":{"key":"/a","createdIndex":6,"modifiedIndex":7}}\n',
        b'{"action":"get","node":{"key":"/a","modifiedIndex":7,"createdIndex":6}}',
        b'{"action":"get", "node":{"key":"/a","modifiedIndex":7,"createdIndex":6}}\n',
        b'{"action":"get","node":{"key":"\\u002fa","modifiedIndex":7,"createdIndex":6}}\n',
        b'{"action":"get","node":{"key":"/a","ttl":7,"modifiedIndex":7,"createdIndex":6}}\n',
    ],
)
def test_the_comparison_notices_visible_differences(other: bytes) -> None:
    body = b'{"action":"get","node":{"key":"/a","modifiedIndex":7,"createdIndex":6}}\n'
    later = body.replace(b"7", b"17").replace(b"6}", b"16}")
    assert normal_body(body, 5, is_sorted=True) == normal_body(later, 15, is_sorted=True)
    assert normal_body(body, 5, is_sorted=True) != normal_body(other, 5, is_sorted=True)
