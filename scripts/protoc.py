"""Generate ``src/kvorum/proto/*_pb2.py(i)`` from the ``.proto`` files beside them (``make proto``).

With ``--out DIR``, generate them in another directory. A test compares them with the committed files.

protoc writes the types (``.pyi``). The modules are written here, because those of protoc refuse any protobuf
older than their generator, and Kvorum has to work with the version that the application beside it needs.
"""

import argparse
import sys
from pathlib import Path

from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto, FileDescriptorSet
from grpc_tools import protoc

ROOT = Path(__file__).resolve().parent.parent
SRC = ROOT / "src"
PACKAGE = Path("kvorum") / "proto"


def generate(out: Path) -> int:
    """Run protoc on every file and write to ``out``/kvorum/proto. Return its exit status."""
    files = sorted(str(path.relative_to(SRC)) for path in (SRC / PACKAGE).glob("*.proto"))
    described = out / "descriptors"
    status: int = protoc.main(
        ["protoc", f"-I{SRC}", f"--pyi_out={out}", f"--descriptor_set_out={described}", *files]
    )
    if status:
        return status
    for file in FileDescriptorSet.FromString(described.read_bytes()).file:
        (out / file.name).with_name(f"{Path(file.name).stem}_pb2.py").write_text(module(file))
    described.unlink()
    return 0


def module(file: FileDescriptorProto) -> str:
    """Return the source of the module that defines a file's messages."""
    for kind in file.message_type:
        drop_json_names(kind)
    imported = sorted(Path(name).stem for name in file.dependency)
    arguments = ["globals()", repr(file.SerializeToString()), *(f"_{name}" for name in imported)]
    return "\n".join(
        [
            f'"""The messages of ``{Path(file.name).name}``. ``make proto`` writes this module."""',
            "",
            *(f"from kvorum.proto.{name}_pb2 import DESCRIPTOR as _{name}" for name in imported),
            "from kvorum.proto.pool import define",
            "",
            f"DESCRIPTOR = define({', '.join(arguments)})",
            "",
        ]
    )


def drop_json_names(kind: DescriptorProto) -> None:
    """Remove the fields' names in JSON, because protobuf derives the same ones."""
    for field in kind.field:
        field.ClearField("json_name")
    for nested in kind.nested_type:
        drop_json_names(nested)


def main() -> int:
    """Parse the command line and run. Return the exit status."""
    parser = argparse.ArgumentParser(description="Generate the protobuf modules.")
    parser.add_argument("--out", type=Path, default=SRC)
    out: Path = parser.parse_args().out
    return generate(out)


if __name__ == "__main__":
    sys.exit(main())
