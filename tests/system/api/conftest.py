from tests.support.fixtures.clusters import form, shared, trio
from tests.support.fixtures.members import both, client, endpoint, member, via

__all__ = ["both", "client", "endpoint", "form", "member", "shared", "trio", "via"]
