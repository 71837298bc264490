"""Members that the tests of the gateway share."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.support.process import Member, etcd37, kvorum


@pytest.fixture(scope="package")
def members(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Member]]:
    """etcd and Kvorum."""
    with ExitStack() as stack:
        place = tmp_path_factory.mktemp("gateway")
        yield [stack.enter_context(Member(program(), place / program().name)) for program in (etcd37, kvorum)]
