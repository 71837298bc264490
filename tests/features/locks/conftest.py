from tests.support.fixtures.members import both

__all__ = ["both"]
