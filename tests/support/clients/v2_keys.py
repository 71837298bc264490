"""Requests of the v2 API that prepare and check the tests of the console."""

import json
from contextlib import closing
from http.client import HTTPConnection
from typing import Any
from urllib.parse import quote, urlencode

from tests.support.process import Member


def _send(
    member: Member, method: str, path: str, body: str, kind: str, timeout_seconds: float = 60, token: str = ""
) -> Any:
    with closing(HTTPConnection(member.endpoint, timeout=timeout_seconds)) as connection:
        headers = {"Content-Type": f"application/{kind}"} | ({"Authorization": token} if token else {})
        connection.request(method, quote(path), body, headers)
        response = connection.getresponse()
        assert response.status in (200, 201) or (method, response.status) == ("GET", 404), response.read()
        return json.loads(response.read() or "{}")


def v2_set(member: Member, key: str, token: str = "", **fields: object) -> None:
    """Write a key."""
    _send(member, "PUT", f"/v2/keys{key}", urlencode(fields), "x-www-form-urlencoded", token=token)


def v2_get(member: Member, key: str, timeout_seconds: float = 60, token: str = "") -> Any:
    """Return the node of a key, or None."""
    return _send(member, "GET", f"/v2/keys{key}", "", "json", timeout_seconds, token).get("node")


def enable_v2_users(member: Member, guest: list[str] | None = None) -> None:
    """Let "ada" use /app/, and guests the paths in ``guest``. Each password is "sécret"."""
    for path, body in {
        "roles/guest": {"role": "guest", "permissions": {"kv": {"read": guest, "write": guest}}},
        "roles/app": {"role": "app", "permissions": {"kv": {"read": ["/app/*"], "write": ["/app/*"]}}},
        "users/root": {"user": "root", "password": "sécret"},
        "users/ada": {"user": "ada", "password": "sécret", "roles": ["app"]},
        "enable": {},
    }.items():
        _send(member, "PUT", f"/v2/auth/{path}", json.dumps(body), "json")
