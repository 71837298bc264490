from tests.tools.utl.conftest import kvorumutl

__all__ = ["kvorumutl"]
