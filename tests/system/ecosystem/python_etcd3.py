"""Install python-etcd3 0.12 so that it works with the current protobuf.

Its generated modules need protobuf 3.20, which has no compiled implementation for a current Python. So
they are generated again, from the descriptors that they contain. The library's own code stays as it is.
"""

import ast
import sys
from pathlib import Path
from typing import Final

from tests.system.ecosystem.environments import build_once, pip_install
from tests.system.ecosystem.tools import call

VERSION: Final = "0.12.0"
_PACKAGES: Final = (f"etcd3=={VERSION}", "grpcio", "protobuf>=5", "tenacity==6.3.1")
"""With tenacity 8 or 9, the library's lock raises TypeError when it has to wait."""
_MODULE: Final = """
from google.protobuf import descriptor_pool
from google.protobuf.internal import builder
{imports}
DESCRIPTOR = descriptor_pool.Default().AddSerializedFile({descriptor!r})
builder.BuildMessageAndEnumDescriptors(DESCRIPTOR, globals())
builder.BuildTopDescriptorsAndMessages(DESCRIPTOR, __name__, globals())
"""


def install(directory: Path) -> Path:
    """Install the library into an environment in a directory, unless it is there. Returns its Python."""

    def build() -> None:
        call(sys.executable, "-m", "venv", directory)
        pip_install(directory, *_PACKAGES)
        for module in directory.glob("lib/*/site-packages/etcd3/etcdrpc/*_pb2.py"):
            _generate_again(module)

    directory.mkdir(parents=True, exist_ok=True)
    build_once(directory, (*_PACKAGES, _MODULE), build)
    return directory / "bin/python"


def _generate_again(module: Path) -> None:
    text = module.read_text()
    (literal,) = (
        node.value.args[0].value
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.keyword) and node.arg == "serialized_pb"
    )
    imports = "\n".join(line for line in text.splitlines() if line.startswith("from etcd3."))
    module.write_text(_MODULE.format(imports=imports, descriptor=literal.encode("latin-1")))
