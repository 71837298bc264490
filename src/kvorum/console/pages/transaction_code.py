"""Writes a transaction of the builder as a command of etcdctl, as Python and as Go."""

import json
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Final, NamedTuple

from kvorum.console.calls import Answer
from kvorum.console.clusters import PageCall
from kvorum.console.pages.transaction import Draft, DraftComparison, DraftStep
from kvorum.diagnosis.shell import Shell


class _Names(NamedTuple):
    etcdctl: str
    python: str
    go: str


_NAMES: Final = {
    "value": _Names("value", "value", "Value"),
    "version": _Names("version", "version", "Version"),
    "create_revision": _Names("create", "create_revision", "CreateRevision"),
    "mod_revision": _Names("mod", "mod_revision", "ModRevision"),
    "lease": _Names("lease", "lease_of", "LeaseValue"),
    "put": _Names("put", "Put", "OpPut"),
    "get": _Names("get", "Get", "OpGet"),
    "delete": _Names("del", "Delete", "OpDelete"),
}
_ESCAPES: Final = {byte: f"\\x{byte:02x}" for byte in (*range(32), *range(127, 256))} | {
    ord("\n"): "\\n",
    ord('"'): '\\"',
    ord("\\"): "\\\\",
}
_PYTHON: Final = """\
{imports}from kvorum.client import {names}

with Client({connection}) as etcd:
    result = etcd.txn({arguments}
    )
    # result.succeeded says which branch has run. result.results has its results.
"""
_GO: Final = """\
package main

import (
\t"context"
\t"fmt"
\t"log"{standard}
\t"time"
{others}
\tclientv3 "go.etcd.io/etcd/client/v3"
)

func main() {{{tls}
\tetcd, err := clientv3.New(clientv3.Config{{{config}}})
\tif err != nil {{
\t\tlog.Fatal(err)
\t}}
\tdefer etcd.Close()
\tctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
\tdefer cancel()

\tresult, err := etcd.Txn(ctx){calls}.Commit()
\tif err != nil {{
\t\tlog.Fatal(err)
\t}}
\tfmt.Println(result.Succeeded, result.Responses)
}}
"""
_GO_TLS: Final = """
\ttls, err := transport.TLSInfo{{{fields}}}.ClientConfig()
\tif err != nil {{
\t\tlog.Fatal(err)
\t}}"""
_TLS_FIELDS: Final = {
    "cacert": _Names("", "ca={}", "TrustedCAFile: {}"),
    "cert": _Names("", "cert={}", "CertFile: {}"),
    "key": _Names("", "key={}", "KeyFile: {}"),
    "insecure-skip-tls-verify": _Names("", "verify=False", "InsecureSkipVerify: true"),
}


async def write_code(call: PageCall) -> Answer:
    """Return the code in each language. ``etcdctl`` is None if a prefix is compared, which it cannot do."""
    draft, shell = Draft(call), await call.verified_shell()
    flags = shell.flags_for()
    return {
        "etcdctl": _etcdctl(draft, shell),
        "needs_kvorumctl": _needs_kvorumctl(draft),
        "etcdctl_cannot_create": any(step.may_create for step in draft.then + draft.otherwise),
        "python": _python(draft, flags),
        "go": _go(draft, flags),
    }


def _needs_kvorumctl(draft: Draft) -> bool:
    """Return whether etcdctl would panic, because it passes the ID of a compared lease on as a string."""
    return any(one.target == "lease" for one in draft.when)


def _string(text: str) -> str:
    """Return a literal that Python and Go read as this text."""
    return json.dumps(text, ensure_ascii=False)


def _tls_fields(flags: Mapping[str, str], language: str) -> str:
    given = [name for name in _TLS_FIELDS if name in flags]
    return ", ".join(getattr(_TLS_FIELDS[name], language).format(_string(flags[name])) for name in given)


def _quoted(data: bytes) -> str:
    """Return a literal of ASCII that all three languages read as these bytes."""
    return f'"{data.decode("latin-1").translate(_ESCAPES)}"'


def _etcdctl(draft: Draft, shell: Shell) -> str | None:
    if any(one.is_prefix for one in draft.when):
        return None
    program = "kvorumctl" if _needs_kvorumctl(draft) else "etcdctl"
    lines = [shell.ctl("txn", program=program) + " <<'END'", *map(_etcdctl_comparison, draft.when), ""]
    lines += [*map(_etcdctl_step, draft.then), "", *map(_etcdctl_step, draft.otherwise), "", "END", ""]
    return "\n".join(lines)


def _etcdctl_comparison(one: DraftComparison) -> str:
    operand = one.operand
    if isinstance(operand, int):
        operand = format(operand, "x" if one.target == "lease" else "d").encode()
    return f"{_NAMES[one.target].etcdctl}({_quoted(one.key)}) {one.relation} {_quoted(operand)}"


def _etcdctl_step(step: DraftStep) -> str:
    words = _present(
        (step.is_prefix, "--prefix" if step.key else "--from-key"),
        (step.limit, f"--limit={step.limit}"),
        (step.lease, f"--lease={step.lease:x}"),
        (step.keeps_lease, "--ignore-lease"),
        (step.key.startswith(b"-") or step.value.startswith(b"-"), "--"),
        (True, _quoted(step.key)),
        (step.action == "put", _quoted(step.value)),
    )
    return " ".join([_NAMES[step.action].etcdctl, *words])


def _python(draft: Draft, flags: Mapping[str, str]) -> str:
    blocks = {
        "when": [*map(_python_comparison, draft.when)],
        "then": [*map(_python_step, draft.then)],
        "otherwise": [*map(_python_step, draft.otherwise)],
    }
    names = {"Client"} | {"Put" for step in draft.then + draft.otherwise if step.may_create}
    arguments = ""
    for name, lines in blocks.items():
        for line in lines:
            names.update(re.findall(r"\w+(?=\()|EVERYTHING", line.partition('"')[0]))
        items = "".join(f"\n            {line}," for line in lines)
        arguments += f"\n        {name}=[{items}\n        ]," if lines else ""
    connection, imports = _string(flags["endpoints"]), ""
    if tls := _tls_fields(flags, "python"):
        names.add("Tls")
        connection += f", tls=Tls({tls})"
    if "user" in flags:
        imports = "from getpass import getpass\n\n"
        connection += f", user={_string(flags['user'])}, password=getpass()"
    imported = ", ".join(sorted(names))
    return _PYTHON.format(imports=imports, names=imported, connection=connection, arguments=arguments)


def _python_text(data: bytes, *, is_prefix: bool = False) -> str:
    literal = ("" if data.isascii() else "b") + _quoted(data)
    return f"prefix({literal})" if is_prefix else literal


def _python_comparison(one: DraftComparison) -> str:
    subject = f"{_NAMES[one.target].python}({_python_text(one.key, is_prefix=one.is_prefix)})"
    operand = _python_text(one.operand) if isinstance(one.operand, bytes) else _number(one)
    return f"{subject} {'==' if one.relation == '=' else one.relation} {operand}"


def _python_keys(step: DraftStep) -> str:
    """Return the keys of a step in a form that the client does not refuse as a mistake."""
    if step.is_prefix and not step.key:
        return "EVERYTHING"
    if not step.is_prefix and step.action != "put" and step.key.endswith((b"/", b"*")):
        return "b" + _quoted(step.key)
    return _python_text(step.key, is_prefix=step.is_prefix)


def _alternatives(step: DraftStep) -> tuple[DraftStep, DraftStep]:
    """Return the put for a key that exists, and the put for a missing one."""
    return replace(step, may_create=False), replace(step, may_create=False, keeps_lease=False)


def _python_step(step: DraftStep) -> str:
    if step.may_create:
        keep, create = map(_python_step, _alternatives(step))
        return f"Txn([exists({_python_text(step.key)})], [{keep}], [{create}])"
    arguments = _present(
        (True, _python_keys(step)),
        (step.action == "put", _python_text(step.value)),
        (step.limit, f"limit={step.limit}"),
        (step.lease, f"lease={step.lease:#x}"),
        (step.keeps_lease, "keep_lease=True"),
    )
    return f"{_NAMES[step.action].python}({', '.join(arguments)})"


def _go(draft: Draft, flags: Mapping[str, str]) -> str:
    blocks = {
        "If": map(_go_comparison, draft.when),
        "Then": map(_go_step, draft.then),
        "Else": map(_go_step, draft.otherwise),
    }
    calls = ""
    for name, lines in blocks.items():
        items = "".join(f"\n\t\t{line}," for line in lines)
        calls += f".{name}({items}\n\t)" if items else ""
    config = f"Endpoints: []string{{{', '.join(map(_string, flags['endpoints'].split(',')))}}}"
    standard = others = tls = ""
    if fields := _tls_fields(flags, "go"):
        others, tls = '\n\t"go.etcd.io/etcd/client/pkg/v3/transport"', _GO_TLS.format(fields=fields)
        config += ", TLS: tls"
    if "user" in flags:
        standard = '\n\t"os"'
        config += f', Username: {_string(flags["user"])}, Password: os.Getenv("ETCDCTL_PASSWORD")'
    return _GO.format(standard=standard, others=others, tls=tls, config=config, calls=calls)


def _go_comparison(one: DraftComparison) -> str:
    subject = f"clientv3.{_NAMES[one.target].go}({_quoted(one.key or bytes(1))})"
    if one.is_prefix:  # the member refuses an empty key, and the Go client does not replace it here
        subject += ".WithPrefix()" if one.key else '.WithRange("\\x00")'
    operand = _quoted(one.operand) if isinstance(one.operand, bytes) else _number(one)
    return f'clientv3.Compare({subject}, "{one.relation}", {operand})'


def _go_step(step: DraftStep) -> str:
    if step.may_create:
        exists = _go_comparison(DraftComparison("version", step.key, False, ">", 0))
        keep, create = (f"[]clientv3.Op{{{_go_step(one)}}}" for one in _alternatives(step))
        return f"clientv3.OpTxn([]clientv3.Cmp{{{exists}}}, {keep}, {create})"
    arguments = _present(
        (True, _quoted(step.key)),
        (step.action == "put", _quoted(step.value)),
        (step.is_prefix, "clientv3.WithPrefix()"),
        (step.limit, f"clientv3.WithLimit({step.limit})"),
        (step.lease, f"clientv3.WithLease({step.lease:#x})"),
        (step.keeps_lease, "clientv3.WithIgnoreLease()"),
    )
    return f"clientv3.{_NAMES[step.action].go}({', '.join(arguments)})"


def _number(one: DraftComparison) -> str:
    return format(one.operand, "#x" if one.target == "lease" else "d")


def _present(*parts: tuple[object, str]) -> list[str]:
    return [text for condition, text in parts if condition]
