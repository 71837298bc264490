"""``top`` and ``--rate-limits`` on real members, in all APIs."""

import http.client
import json
import subprocess
from base64 import b64encode
from contextlib import closing

import grpc
import pytest

from kvorum.client import Client, prefix
from kvorum.errors import ERR_REQUEST_TOO_MANY_REQUESTS
from kvorum.proto import rpc_pb2 as pb
from tests.console.operating import CHEAP_PASSWORDS, enable_reader
from tests.support import process
from tests.support.certificates import Authority
from tests.support.client import refused_with
from tests.support.clients.console import Console, console_of
from tests.support.cluster import forming
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

TOO_MANY = ERR_REQUEST_TOO_MANY_REQUESTS.message
JSON_GET = json.dumps({"key": b64encode(b"app/1").decode()})
ANN = {"Authorization": "Basic " + b64encode(b"ann:secret").decode()}
ROOT = {"Authorization": "Basic " + b64encode(b"root:secret").decode()}


def connect(member, source="127.0.0.1"):
    return closing(http.client.HTTPConnection(member.endpoint, timeout=30, source_address=(source, 0)))


def fetch(member, method, path, body=None, headers=None, source="127.0.0.1"):
    with connect(member, source) as connection:
        headers = {"Content-Type": "application/x-www-form-urlencoded"} | (headers or {})
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def test_top_names_the_clients_of_all_members_and_apis(kvorumctl, tmp_path):
    with forming(tmp_path, [process.kvorum(), process.kvorum(), process.etcd()], CHEAP_PASSWORDS) as cluster:
        first, second, _ = cluster.members
        with Client(second.endpoint) as client, client.watch(prefix("/flood/")), connect(first) as poll:
            poll.request("GET", "/v2/keys/old/a?wait=true")
            poll.getresponse()
            for number in range(300):
                client.get(f"/flood/{number}/item", serializable=True)
            client.put("/flood/large", bytes(100_000))
            client.put("\x1b[31m/a", "")
            fetch(first, "POST", "/v3/kv/range", JSON_GET, source="127.0.0.2")
            fetch(first, "PUT", "/v2/keys/old/b", "value=1", source="127.0.0.3")
            found = json.loads(kvorumctl("--endpoints", first.endpoint, "top", "-w", "json").stdout)
            text = kvorumctl("--endpoints", first.endpoint, "top", "--once", "--by=prefix").stdout.decode()
            page = console_of(first).call("top")
            as_json = {"Content-Type": "application/json"}
            fetch(first, "PUT", "/v2/auth/users/root", '{"user":"root","password":"secret"}', as_json)
            assert fetch(first, "PUT", "/v2/auth/enable")[0] == 200
            hidden = kvorumctl("--endpoints", first.endpoint, "--user=root:secret", "top").stdout.decode()
    rows = {(row["address"], row["method"], row["prefix"]): row for row in found["rows"]}
    flood, watch = rows["127.0.0.1", "Range", "/flood/"], rows["127.0.0.1", "Watch", "/flood/"]
    assert (found["rows"][0], flood["members"]) == (flood, [second.name])
    assert flood["requests"] > 50 * rows["127.0.0.1", "Put", "/flood/"]["requests"] > 0
    assert watch["watches"] == rows["127.0.0.1", "v2 GET", "/old/"]["watches"] == 1
    assert watch["sent_bytes"] > 100_000 / 12
    assert rows["127.0.0.2", "Range", "app/"]["sent_bytes"] > 0
    assert rows["127.0.0.3", "v2 PUT", "/old/"]["sent_bytes"] > 0
    assert [problem["member"] for problem in found["problems"]] == ["m3"]
    assert text.splitlines()[2].endswith("  /flood/")
    assert "\x1b" not in text
    assert ("v2 PUT" in hidden, "/old/" in hidden) == (True, False)
    assert "Not counted: m3: it is etcd" in text
    assert (page["rows"][0]["prefix"], page["clients"][0]["address"]) == ("/flood/", "127.0.0.1")


@pytest.mark.slow
def test_limits_follow_their_file_and_spare_renewals_and_probes(kvorumctl, tmp_path):
    link = tmp_path / "limits"

    def swap(name, text):
        """Replace the file as Kubernetes replaces a ConfigMap."""
        (tmp_path / name).write_text(text)
        (tmp_path / "new").symlink_to(name)
        (tmp_path / "new").replace(link)

    swap("first", "address 127.0.0.2/31 requests=0\nuser ann requests=0\nuser root bytes=1000MB")
    flags = (f"--rate-limits={link}", "--audit-log=audit.log", *CHEAP_PASSWORDS)
    with (
        Member(process.kvorum(), tmp_path / "m.etcd", flags=flags) as member,
        grpc.insecure_channel(member.endpoint) as channel,
    ):
        for method, path, body in (("POST", "/v3/kv/range", JSON_GET), ("GET", "/v2/keys/", None)):
            status, text = fetch(member, method, path, body, source="127.0.0.3")
            assert (status, TOO_MANY in text) == (429, True)
            assert fetch(member, method, path, body)[0] == 200
        assert fetch(member, "GET", "/health", source="127.0.0.3")[0] == 200
        assert fetch(member, "PUT", "/v2/keys/a", "refresh=true&ttl=9", source="127.0.0.3")[0] == 404

        enable_reader(member.endpoint)
        login = fetch(member, "POST", "/v3/auth/authenticate", '{"name":"ann","password":"secret"}')
        token = [("token", json.loads(login[1])["token"])]

        def call(method, request):
            stream = channel.stream_stream(f"/etcdserverpb.{method}")
            return next(stream(iter([request.SerializeToString()]), metadata=token, timeout=30))

        for method in ("KV/Range", "KV/RangeStream"):
            with refused_with(ERR_REQUEST_TOO_MANY_REQUESTS()):
                call(method, pb.RangeRequest(key=b"app/1"))
        assert TOO_MANY.encode() in call("Watch/Watch", pb.WatchRequest(create_request={"key": b"app/1"}))
        assert call("Lease/LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=1))
        assert call("Auth/Authenticate", pb.AuthenticateRequest(name="ann", password="secret"))
        assert call("Maintenance/Status", pb.StatusRequest())
        assert fetch(member, "GET", "/v2/keys/", headers=ROOT)[0] == 200
        assert 'kvorum_rate_limited_requests_total{kind="user"} 3\n' in fetch(member, "GET", "/metrics")[1]

        top = ("--endpoints", member.endpoint, "top", "-w", "json", "--by=client")
        assert "permission denied" in kvorumctl(*top, "--user=ann:secret").error[0]
        rows = json.loads(kvorumctl(*top, "--user=root:secret").stdout)["rows"]
        assert {row["user"] for row in rows if row["refused"]} == {"", "ann"}

        kvorumctl("--endpoints", member.endpoint, "--user=root:secret", "audit")  # the lines are written now
        lines = [json.loads(line) for line in (tmp_path / "audit.log").read_text().splitlines()]
        refused = {
            (line.get("user"), line["call"]) for line in lines if line["result"] == "ResourceExhausted"
        }
        assert refused >= {(None, "KV/Range"), (None, "v2 GET"), ("ann", "KV/Range"), ("ann", "Watch/Watch")}

        swap("bad", "# a typing error\nuser ann request=5")
        assert "line 2" in member.wait_log("cannot load the rate limits")
        with refused_with(ERR_REQUEST_TOO_MANY_REQUESTS()):
            call("KV/Range", pb.RangeRequest(key=b"app/1"))
        for more in (["--check-config"], []):
            command = [*process.kvorum().command, *flags, *more]
            done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60)
            assert (done.returncode, "line 2" in done.stderr) == (1, True)

        swap("good", "user root requests=0")
        wait_until(lambda: fetch(member, "GET", "/v2/keys/", headers=ROOT)[0] == 429)
        assert fetch(member, "GET", "/v2/keys/", headers=ANN)[0] == 401
        assert call("KV/Range", pb.RangeRequest(key=b"app/1"))


def test_certificates_are_counted_limited_and_checked_for_users(tmp_path):
    authority = Authority(tmp_path)
    pairs = {name: authority.issue(name, common_name=name) for name in ("root", "idle", "api")}
    (tmp_path / "limits").write_text("certificate api bytes=1")
    flags = [
        f"--cert-file={pairs['root'].cert}",
        f"--key-file={pairs['root'].key}",
        f"--trusted-ca-file={authority.path}",
        "--client-cert-auth",
        f"--rate-limits={tmp_path / 'limits'}",
    ]
    with (
        Member(process.kvorum(), tmp_path / "m.etcd", flags=flags, client_scheme="https") as member,
        grpc.secure_channel(member.endpoint, authority.credentials(pairs["api"])) as api,
        grpc.secure_channel(member.endpoint, authority.credentials(pairs["idle"])) as idle,
        Console("--endpoints", member.url, *authority.ctl_flags(pairs["root"])) as console,
    ):
        grpc.channel_ready_future(idle).result(30)
        read = api.unary_unary("/etcdserverpb.KV/Range")
        read(pb.RangeRequest(key=b"k" * 100).SerializeToString())
        with refused_with(ERR_REQUEST_TOO_MANY_REQUESTS()):
            read(pb.RangeRequest(key=b"k").SerializeToString())
        console.call("add_user", user="idle")
        console.call("add_user", user="root")
        console.call("grant_role", user="root", role="root")
        assert console.call("locked_out") == {
            "root_has_certificate": True,
            "certificates": [{"name": "api", "reason": "no_user"}, {"name": "idle", "reason": "no_roles"}],
            "unchecked": 0,
            "silent": [],
        }
        assert {row["certificate"] for row in console.call("top")["clients"]} == {
            "api"
        }  # root is the console
