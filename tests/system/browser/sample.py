"""The data of a small shop, with something for each page of the console."""

import urllib.request

from kvorum.client import Client, prefix


def fill(client: Client, url: str) -> None:
    """Write keys of both APIs, leases, a lock, an election and users. ``url`` is that of a member."""
    client.put("config/database/url", "postgres://db/shop")
    client.put("config/web/colour", "green")
    client.put("config/web/routes", "routes:\n  - path: /cart\n    service: web\n    retries: 2\n")
    for replicas in (2, 3, 5):
        client.put_json("config/web/limits", {"replicas": replicas, "timeout_seconds": 30})
    for number in range(45):
        client.put_json(f"jobs/{number:04}", {"state": "waiting", "order": 7000 + number})
    client.delete(prefix("jobs/000"))
    for number in range(3):
        lease = client.lease(3600 + 600 * number)
        lease.grant()
        client.put(f"services/web/{number}", f"10.0.0.{number + 1}:8080", lease=lease)
        client.put(f"locks/migration/{lease.id:x}", "", lease=lease)
        client.put(f"elections/scheduler/{lease.id:x}", f"web-{number}", lease=lease)
    for user, role, keys in (("ada", "deploy", "config/"), ("worker", "jobs", "jobs/")):
        client.roles.add(role)
        client.roles.grant(role, prefix(keys), "readwrite")
        client.roles.grant(role, prefix("services/"), "read")
        client.users.add(user, "secret")
        client.users.grant(user, role)
    for path, form in (("network/subnet", b"value=10.1.0.0/16"), ("primary", b"value=db-1&ttl=3600")):
        urllib.request.urlopen(urllib.request.Request(f"{url}/v2/keys/{path}", form, method="PUT")).close()
