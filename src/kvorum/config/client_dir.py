"""The folder of ``--client-dir``, whose ``client.env`` has the variables of ``kvorumctl``'s global flags."""

import re
from collections.abc import Collection
from pathlib import Path
from typing import Final

from kvorum.config.env_file import CLIENT_SETTINGS, read_variables, with_variables

_GROUPS: Final = (
    "USER PASSWORD AUTH_JWT_TOKEN", "CERT KEY", "ENDPOINTS DISCOVERY_SRV DISCOVERY_SRV_NAME", "CACERT",
    "DEBUG", "WRITE_OUT", "HEX", "DIAL_TIMEOUT", "COMMAND_TIMEOUT", "KEEPALIVE_TIME", "KEEPALIVE_TIMEOUT",
    "MAX_REQUEST_BYTES", "MAX_RECV_BYTES", "INSECURE_TRANSPORT", "INSECURE_DISCOVERY",
    "INSECURE_SKIP_TLS_VERIFY",
)  # fmt: skip
"""Settings that come from the folder together or not at all, so that two identities are never mixed."""
_GROUP_OF: Final = {f"ETCDCTL_{name}": group for group in _GROUPS for name in group.split()}
_FILES: Final = ("ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY")


def folder_variables(folder: str, given: Collection[str]) -> dict[str, str]:
    """Return the folder's variables that the ``given`` ones leave. Raises ValueError, without any value."""
    if not folder:
        raise ValueError("--client-dir or ETCDCTL_CLIENT_DIR is empty; name a folder, or unset it")
    path = Path(folder, CLIENT_SETTINGS).absolute()
    try:
        found, text = read_variables(path), path.read_text("utf-8-sig", "surrogateescape")
    except OSError as error:
        raise ValueError(f"cannot read {path}, which --client-dir needs: {error.strerror}") from None
    for number, line in enumerate(with_variables(text, dict.fromkeys(found, "")).split("\n"), 1):
        if not re.fullmatch(r"\s*([#;].*)?|ETCDCTL_\w+=''", line):
            raise ValueError(f"{path}: line {number} must have the form ETCDCTL_NAME=value")
    if not found:
        raise ValueError(f"{path} has no settings")
    for name, value in found.items():
        if name not in _GROUP_OF or not value:
            raise ValueError(f"{path}: {name} is {'not a known setting' if value else 'empty'}")
    replaced = {_GROUP_OF.get(name) for name in given}
    kept = {name: value for name, value in found.items() if _GROUP_OF[name] not in replaced}
    if "ETCDCTL_PASSWORD" in {*kept, *given} and "ETCDCTL_USER" not in {*kept, *given}:
        raise ValueError(f"a password needs its user; give both in {path}, or both outside it")
    return {name: str(path.parent / value) if name in _FILES else value for name, value in kept.items()}
