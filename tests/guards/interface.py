"""Lists what Kvorum offers to programs, one line for each item.

At a release: ``python -m tests.guards.interface >tests/guards/released.txt``.
"""

import inspect
import io
import os
import pkgutil
import re
import subprocess
import sys
import tempfile
from contextlib import redirect_stdout, suppress
from importlib import import_module
from pathlib import Path

from kvorum import client, embed, etcd3, proto
from kvorum.config.flag_table import FLAGS
from kvorum.telemetry.metrics.catalogue import CATALOGUE
from kvorum.testing import plugin
from kvorum.tools.ctl.main import TOOL as CTL
from kvorum.tools.utl.main import TOOL as UTL
from tests.support.inside import running_inside
from tests.support.process import clean_environment

_SPECIAL = re.compile(r"__(init|call|a?enter|a?exit|a?iter|a?next|await|len|bool|contains|getitem)__")
_RELEASED_FOLDERS = re.compile(
    r"dist/(arm64/python|browser|compiled|coredns|(coverage|mutations)-tools|examples|kubernetes|lowest"
    r"|patroni|pyright|sphinx|twine|unpacked|windows)"
)
"""Targets below ``dist`` are internal. These were released, so they stay, but no others are recorded."""


def _signature(name, function):
    """Return a signature without annotations, which name internal modules."""
    parameters = [
        one.replace(annotation=one.empty) for one in inspect.signature(function).parameters.values()
    ]
    text = re.sub(r"<[^>]*>", "...", str(inspect.Signature(parameters)).replace(repr(os.environ), "environ"))
    return f"python {'async ' * inspect.iscoroutinefunction(function)}{name}{text}"


def _described(name, value):
    yield _signature(name, value) if inspect.isfunction(value) else f"python {name}"
    if not inspect.isclass(value):
        return
    if issubclass(value, Exception):
        yield from (f"python {name} is {base.__name__}" for base in value.__mro__[1:-3])
    if hasattr(value, "_fields"):
        yield _signature(name, value)
    own = [base for base in value.__mro__ if base.__module__.startswith("kvorum")]
    for member in {member for base in own for member in vars(base)}:
        if not member.startswith("_") or _SPECIAL.fullmatch(member):
            found = getattr(value, member)
            is_function = inspect.isfunction(found) or inspect.ismethod(found)
            yield _signature(f"{name}.{member}", found) if is_function else f"python {name}.{member}"


def python():
    parts = "client etcdrpc.rpc_pb2_grpc events exceptions leases locks members transactions utils watch"
    for module in (client, embed, etcd3, *(import_module(f"kvorum.etcd3.{part}") for part in parts.split())):
        for name in module.__all__:
            yield from _described(f"{module.__name__.removeprefix('kvorum.')}.{name}", getattr(module, name))
    yield from (f"python fixture {name}" for name in vars(plugin) if "etcd" in name)
    for found in pkgutil.iter_modules(proto.__path__):
        if found.name.endswith("_pb2"):
            module = import_module(f"{proto.__name__}.{found.name}")
            for name in module.DESCRIPTOR.message_types_by_name:
                fields = (f"{one.name}={one.number}" for one in getattr(module, name).DESCRIPTOR.fields)
                yield f"python proto.{found.name}.{name}({', '.join(fields)})"


def _flags_in(text):
    return {flag for pair in re.findall(r"^  (?:(-\w), )?(--[\w-]+)", text, re.M) for flag in pair if flag}


def _commands(name, tool, path=(), inherited=frozenset()):
    with redirect_stdout(io.TextIOWrapper(io.BytesIO(), write_through=True)) as out, suppress(SystemExit):
        tool.main([*path, "--help"])
    options, _, commands = out.buffer.getvalue().decode().partition("Commands:")
    flags = _flags_in(options)
    yield from (" ".join(["command", name, *path, flag]).strip() for flag in ("", *flags - inherited))
    for command in re.findall(r"^  ([\w-]+)", commands, re.M):
        yield from _commands(name, tool, (*path, command), flags)


def command():
    yield from (f"command kvorum --{flag.name}={flag.default}" for flag in FLAGS.values())
    yield from _commands("kvorumctl", CTL)
    yield from _commands("kvorumutl", UTL)
    for words in ("main console", "main demo", "main gateway start", "main grpc-proxy start", "sim"):
        arguments = [sys.executable, "-m", *f"kvorum.{words} --help".split()]
        done = subprocess.run(arguments, capture_output=True, text=True, env=clean_environment())
        name = words.replace("main", "kvorum")
        yield from (f"command {name} {flag}" for flag in _flags_in(done.stdout + done.stderr))


def route():
    flags = "--enable-discovery-service", "--enable-pprof"
    with tempfile.TemporaryDirectory() as folder, running_inside(Path(folder, "data"), flags) as inside:
        ports = inside.member._ports
        yield from (f"route grpc {path}" for path in ports.grpc.methods.paths)
        for port, http in (
            ("client", ports.http),
            ("metrics", ports.metrics_http),
            ("peer", ports.peer_http),
        ):
            yield from (f"route {port} {method} {path}" for method, path in http.router.routes)


def metric():
    yield from (" ".join(["metric", one.name, one.type, *one.labels]) for one in CATALOGUE.values())


def make():
    text = (Path(__file__).parents[2] / "Makefile").read_text()
    for targets in re.findall(r"^([a-z][\w/ -]*):(?!=)", text, re.M):
        for target in targets.split():
            if not target.startswith("dist/") or _RELEASED_FOLDERS.fullmatch(target):
                yield f"make {target}"


KINDS = python, command, route, metric, make

if __name__ == "__main__":
    sys.stdout.writelines(f"{line}\n" for kind in KINDS for line in sorted(set(kind())))
