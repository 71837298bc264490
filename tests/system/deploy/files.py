"""Readers for the files in deploy/."""

import re
from pathlib import Path
from typing import Any, Final

import yaml

ROOT: Final = Path(__file__).parents[3]
DEPLOY: Final = ROOT / "deploy"


def instructions() -> list[tuple[str, str]]:
    """The Dockerfile's instructions and their arguments."""
    text = re.sub(r"\\\n", " ", (DEPLOY / "Dockerfile").read_text())
    lines = [line for line in text.splitlines() if line.strip() and not line.startswith("#")]
    return [(word, rest.strip()) for word, _, rest in (line.partition(" ") for line in lines)]


def documents() -> dict[tuple[str, str], Any]:
    found = list(yaml.safe_load_all((DEPLOY / "kubernetes" / "kvorum.yaml").read_text()))
    return {(one["kind"], one["metadata"]["name"]): one for one in found}


def patched(base: Any, patch: Any) -> Any:
    """A strategic merge, as far as the patch needs it: lists of named things are merged by their names."""
    if isinstance(base, dict) and isinstance(patch, dict):
        return base | {name: patched(base.get(name), value) for name, value in patch.items()}
    if isinstance(base, list) and all(isinstance(item, dict) for item in (*base, *patch)):
        known = {item["name"]: item for item in base}
        return list(
            (known | {item["name"]: patched(known.get(item["name"]), item) for item in patch}).values()
        )
    return patch


def with_tls() -> Any:
    """The StatefulSet as ``kubectl apply -k`` makes it."""
    folder = DEPLOY / "kubernetes"
    kustomization = yaml.safe_load((folder / "kustomization.yaml").read_text())
    assert kustomization["resources"] == ["kvorum.yaml"]
    (patch,) = kustomization["patches"]
    return patched(documents()["StatefulSet", "kvorum"], yaml.safe_load((folder / patch["path"]).read_text()))
