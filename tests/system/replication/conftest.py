from tests.support.fixtures.clusters import form, shared, trio

__all__ = ["form", "shared", "trio"]
