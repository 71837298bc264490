"""After ``auth enable``, a client without credentials can read and change no data of either API."""

import json
import re
from contextlib import closing
from http.client import HTTPConnection

import pytest

from kvorum.console import table
from tests.state.auth.users import Users, http_ask, http_call
from tests.support.inside import running_inside

SECRET = "classified"
PUBLIC = re.compile(
    r"""
    \w+\ /(health|livez|readyz|stopz|self-repair|version|metrics|debug/vars|openapi\.json)\b.*
    | GET\ /v2/(members/?|machines|stats/\w+|auth/enable)
    | POST\ /v3\w*/auth/status
    | GET\ /console/?
    | POST\ /console/api/(readable|check_yaml)  # they use only the request
    """,
    re.VERBOSE,
)
"""The requests that may succeed. SECURITY.md lists them."""
KEY = {"key": "aw==", "name": "aw=="}
FIELDS = KEY | {"create_request": KEY, "compare": [KEY], "seed": 1, "bug": "", "text": "", "value": ""}


def enable_users(endpoint):
    """Store a key in each API, and enable the users of v3."""
    users = Users(endpoint)
    users.anonymous.put(b"k", SECRET.encode())
    assert http_ask("PUT", f"http://{endpoint}/v2/keys/root", form={"value": SECRET})[0] == 201
    users.add("root", "root")
    users.role("all", ("READWRITE", b"\0", b"\0"))
    users.add("writer", "all")
    users.enable()
    return users


@pytest.fixture
def inside(tmp_path):
    with running_inside(tmp_path / "d", ("--bcrypt-cost=4", "--enable-v2")) as running:
        yield running


@pytest.fixture
def users(inside):
    users = enable_users(inside.endpoint)
    yield users
    users.close()


def first_line(inside, method, path, fields):
    """Return the status and the first line of a response. A stream stays open after its refusal."""
    with closing(HTTPConnection(inside.endpoint, timeout=60)) as connection:
        connection.request(method, path, json.dumps(fields), {"Content-Type": "application/json"})
        with connection.getresponse() as response:
            return response.status, next(filter(bytes.strip, response), b"")


@pytest.mark.long
def test_every_route_without_credentials(inside, users):
    paths = list(inside.member._ports.http.router.paths)
    paths += [path + "root" for path in paths if path.endswith("/")]
    paths += [f"/console/api/{name}" for name in (*table.READS, *table.WRITES, *table.FILES)]
    applied, succeeded = inside.node.position.applied_index, []
    for path in paths:
        fields = {"user": "root", "password": "x", "peerURLs": ["http://127.0.0.1:1"]}
        for method in ("GET", "PUT", "POST", "DELETE"):
            status, body = first_line(inside, method, path, fields if path.startswith("/v2") else FIELDS)
            assert SECRET.encode() not in body, (method, path)
            is_refused_stream = b"user name is empty" in body or body.startswith(b'{"error"')
            is_empty_stream = path.endswith("/observe") and not body
            if status < 300 and not is_refused_stream and not is_empty_stream:
                succeeded.append(f"{method} {path}")
    assert "GET /version" in succeeded
    assert [request for request in succeeded if not PUBLIC.fullmatch(request)] == []
    assert inside.node.position.applied_index == applied


@pytest.mark.parametrize("path", ["keys/root", "keys/root?quorum=true", "keys/?recursive=true", "auth/users"])
@pytest.mark.long
def test_v2_admits_only_the_root_of_v3(inside, users, path):
    url = f"http://{inside.endpoint}/v2/{path}"
    for user in ("", "writer:writer", "root:wrong", ":"):
        status, body = http_ask("GET", url, user=user)
        assert status == 401
        assert b"the role guest" in body
    assert http_call("GET", url, None, {"Authorization": users.token_of("writer")})[0] == 401
    assert http_call("GET", url, None, {"Authorization": users.token_of("root")})[0] == 200
    assert http_ask("GET", url, user="root:root")[0] == 200
    users.log_in("root").auth("AuthDisable")
    assert http_ask("GET", url)[0] == 200


def test_the_users_of_v2_decide_once_root_has_enabled_them(inside, users):
    url = f"http://{inside.endpoint}/v2"
    root = {"user": "root", "password": "of v2"}
    assert http_ask("PUT", f"{url}/auth/users/root", json=root, user="root:root")[0] == 201
    assert http_ask("GET", f"{url}/keys/root", user="root:of v2")[0] == 401
    assert http_ask("PUT", f"{url}/auth/enable", user="root:root")[0] == 200
    assert http_ask("GET", f"{url}/keys/root", user="root:of v2")[0] == 200
    assert http_ask("GET", f"{url}/keys/root")[0] == 401
    guests = {"role": "guest", "grant": {"kv": {"read": ["/*"]}}}
    assert http_ask("PUT", f"{url}/auth/roles/guest", json=guests, user="root:of v2")[0] == 200
    assert http_ask("GET", f"{url}/keys/root")[0] == 200
    status, body = http_ask("GET", f"{url}/keys/root", user="root:root")
    assert (status, json.loads(body)["cause"]) == (401, "Insufficient credentials")
    assert http_ask("DELETE", f"{url}/auth/enable", user="root:of v2")[0] == 200
    assert http_ask("GET", f"{url}/keys/root?wait=true")[0] == 401
