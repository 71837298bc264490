"""Packages that only some flags need. ``pip install 'kvorum[full]'`` installs all of them."""

from typing import Final

NOT_ON_WINDOWS: Final = (
    "members run on Linux and macOS, not on Windows, where kvorumctl, kvorum console and kvorum.client work"
)
"""No package adds the system calls that a member needs there."""
_USES: Final = {
    "cryptography": "TLS and signed tokens need",
    "dns": "DNS discovery needs",
    "jwt": "signed tokens need",
    "yaml": "configuration files need",
}


def advice(error: BaseException) -> str:
    """Return what to install if the error is that one of these packages is missing, otherwise ""."""
    if not isinstance(error, ModuleNotFoundError) or error.name is None:
        return ""
    uses = _USES.get(error.name.partition(".")[0])
    return f"{uses} more packages: pip install 'kvorum[full]'" if uses else ""
