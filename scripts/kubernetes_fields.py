"""Write the console's table of the protobuf fields of Kubernetes.

    go mod download k8s.io/api@v0.38.0 k8s.io/apimachinery@v0.38.0
    python scripts/kubernetes_fields.py "$(go env GOMODCACHE)" v0.38.0

Numbers and types come from the ``.proto`` files. The tags of the Go types have the names that kubectl shows.
"""

import re
import sys
import textwrap
from pathlib import Path

TABLE = Path(__file__).resolve().parent.parent / "src/kvorum/console/static/values/kubernetes-fields.js"
GROUPS = (
    "core/v1 admissionregistration/v1 apps/v1 autoscaling/v1 autoscaling/v2 batch/v1 certificates/v1"
    " coordination/v1 discovery/v1 events/v1 flowcontrol/v1 networking/v1 node/v1 policy/v1 rbac/v1"
    " resource/v1 scheduling/v1 storage/v1"
)
SCALARS = {"string": "", "int32": "int", "int64": "int", "bool": "bool", "bytes": "bytes"}
WRAPPERS = {"Time", "MicroTime", "Quantity", "IntOrString", "FieldsV1", "RawExtension", "ExtraValue"}
"""Messages that are shown as one value. ``kubernetes.js`` has the code for each."""
HEAD = """\
// The protobuf fields of Kubernetes (k8s.io/api {version}). scripts/kubernetes_fields.py writes this file.
//
// Each field of a message is number:name:type. The default type is a string. [] is a list, and {{}} a map.
// A field with ! is shown even if it is empty. The fields of a field without a name belong to its parent.

"""
FIELD = re.compile(r"^ +(optional |repeated |map<string, )([\w.]+)>? (\w+) = (\d+);", re.M)
GO_FIELD = re.compile(r'^\t(?:\w+\.)?(\w+) +(\*?).*json:"(\w*)([^"]*)"', re.M)


def read_package(folder: Path) -> dict[str, list[tuple[str, str]]]:
    """Return the fields of each message: the text for the table, and the full name of the type."""
    package = "/".join(folder.parts[-2:])
    source = "".join(file.read_text() for file in folder.glob("*.go") if "generated" not in file.name)
    structs = dict(re.findall(r"^type (\w+) struct \{\n(.*?)^\}", source, re.M | re.S))
    proto = (folder / "generated.proto").read_text()
    messages: dict[str, list[tuple[str, str]]] = {}
    for message, body in re.findall(r"^message (\w+) \{\n(.*?)^\}", proto, re.M | re.S):
        tags = GO_FIELD.findall(structs.get(message, ""))
        fields = messages[f"{package}.{message}"] = []
        for label, path, proto_name, number in FIELD.findall(body):
            name, is_kept = json_form(proto_name, tags)
            *outer, kind = path.split(".")
            full_name = f"{'/'.join(outer[-2:]) or package}.{kind}"
            shape = {"optional ": "", "repeated ": "[]"}.get(label, "{}")
            shown = kind if kind in WRAPPERS else SCALARS.get(kind, full_name.removeprefix(f"{package}."))
            mark = "!" if is_kept and not shape else ""
            fields.append((f"{number}:{name}{mark}:{shape}{shown}".rstrip(":"), full_name))
    return messages


def json_form(proto_name: str, tags: list[tuple[str, str, str, str]]) -> tuple[str, bool]:
    """Return the name of a field in JSON, and whether JSON has it if it is empty."""
    for go_name, pointer, name, options in tags:
        names = (go_name.lower().removeprefix("probe"), go_name.lower(), name.lower())
        if proto_name.lower() in names:
            return name, bool(name and (pointer or "omit" not in options))
    return proto_name, False


def main(cache: str, version: str) -> None:
    """Write the kinds that have metadata, and the messages that they contain."""
    messages: dict[str, list[tuple[str, str]]] = {}
    for group in GROUPS.split():
        messages |= read_package(Path(cache, f"k8s.io/api@{version}", group))
    used = [name for name, fields in messages.items() if fields and fields[0][1] == "meta/v1.ObjectMeta"]
    messages |= read_package(Path(cache, f"k8s.io/apimachinery@{version}/pkg/apis/meta/v1"))
    for name in used:  # it grows
        inner = {kind for _, kind in messages[name] if kind.partition(".")[2] not in {*SCALARS, *WRAPPERS}}
        used.extend(inner.difference(used))
    rows = (" ".join([name, *(text for text, _ in messages[name])]) for name in sorted(used))
    lines = "\n".join(textwrap.fill(row, 110, subsequent_indent="  ", break_long_words=False) for row in rows)
    TABLE.write_text(f"{HEAD.format(version=version)}export const FIELDS = `\n{lines}\n`;\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
