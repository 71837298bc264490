"""Addresses of the form ``host:port``, as Go's package ``net`` splits and joins them."""


def split_host_port(address: str) -> tuple[str, str]:
    """Split ``host:port`` or ``[host]:port``. Raises ValueError with Go's text."""
    colon = address.rfind(":")
    if colon < 0:
        raise ValueError(f"address {address}: missing port in address")
    if address.startswith("["):
        end = address.find("]")
        if end < 0:
            raise ValueError(f"address {address}: missing ']' in address")
        if end + 1 != colon:
            problem = "too many colons" if address[end + 1 : end + 2] == ":" else "missing port"
            raise ValueError(f"address {address}: {problem} in address")
        host = address[1:end]
    else:
        host = address[:colon]
        if ":" in host:
            raise ValueError(f"address {address}: too many colons in address")
    port = address[colon + 1 :]
    for bracket in "[]":
        if bracket in host + port:
            raise ValueError(f"address {address}: unexpected '{bracket}' in address")
    return host, port


def join_host_port(host: str, port: int | str) -> str:
    """Return ``host:port``, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
