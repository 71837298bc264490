from tests.support.fixtures.clusters import form

__all__ = ["form"]
