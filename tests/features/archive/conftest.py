import pytest

from tests.features.archive.small_s3 import SmallS3, use_store
from tests.tools.utl.conftest import kvorumutl

__all__ = ["kvorumutl"]


@pytest.fixture
def s3(monkeypatch):
    with SmallS3() as server:
        use_store(monkeypatch, AWS_ENDPOINT_URL=server.endpoint)
        yield server
