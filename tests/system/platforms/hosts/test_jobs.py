"""One cluster through an operator's routine jobs, with the package under systemd: ``make test-deb``.

Each job has only the commands that the manual promises. The other lines wait or check.
"""

import json

import pytest

from tests.system.platforms.hosts.debian_hosts import WITH_SSH, Hosts, prepare, sections

DATA = "/var/lib/kvorum/data"
COLOUR = "ETCDCTL_CLIENT_DIR=app kvorumctl get /app/colour --print-value-only"
RESTORE = "kvorumutl host restore"


@pytest.fixture(params=[12, 13], ids="debian{}".format)
def hosts(request, tmp_path):
    template = prepare(request.param, tmp_path / "template", WITH_SSH)
    with Hosts(tmp_path / "hosts") as hosts:
        for _ in range(4):
            hosts.add(template)
        yield hosts


def test_a_cluster_from_its_first_start_to_the_loss_of_all_disks(hosts):
    everyone = admin, *_ = list(hosts.named.values())
    set_up(hosts)
    add_a_json_client(admin)
    with_three = moment_of(admin, "three")
    add_a_host(everyone)
    lose_one_disk(everyone)
    with_four = moment_of(admin, "four")
    admin.run("kvorumctl put /app/colour wrong")
    restore(everyone, with_four, "four")
    restore(everyone, with_three, "three")
    lose_the_quorum(everyone)
    replace_the_cas(hosts)
    lose_all_disks(everyone)


def on_all(everyone, command):
    """Run a command on the hosts at the same time, as in one terminal for each."""
    for host in everyone:
        host.send(command)
    for host in everyone:
        host.output_of(command)


def voters(admin):
    """Wait until all four hosts vote and nothing needs action. Returns their IDs."""
    admin.until("kvorumctl member list | grep -c ', started, .*, false$' | grep -x 4 && kvorumctl doctor")
    members = json.loads(admin.run("kvorumctl member list -w json"))["members"]
    assert len(members) == 4
    return {member["name"]: member["ID"] for member in members}


def moment_of(admin, colour):
    """Write a value, and return a time at which the archive has it."""
    admin.run(f"kvorumctl put /app/colour {colour}")
    moment = admin.run("date -u +%FT%T.%3NZ")
    revision = admin.run("kvorumctl put /later value -w json | jq .header.revision")
    admin.until(f"kvorumutl archive list | grep 'to  revision {revision} '")
    return moment


def set_up(hosts):
    hosts.follow("docs/operating/production.md")
    *members, _ = hosts.named.values()
    members[0].until("kvorumctl doctor | grep -x 'No problem found.'")
    for host in members:
        assert "Build: compiled" in host.run("kvorum --version")
        assert host.run("systemctl is-enabled kvorum") == "enabled"
        assert host.run("journalctl -u kvorum -o cat | grep -c '^Starting kvorum.service'") == "1"
        host.run("kvorum --check-config")


def add_a_json_client(admin):
    admin.run("kvorumctl app add web /web/ --json-gateway")
    password = admin.run("sed -n s/^ETCDCTL_PASSWORD=//p web/client.env")

    def call(path, token="", **fields):
        curl = f"curl -s --cacert web/ca.crt --cert web/web.crt --key web/web.key -H 'Authorization: {token}'"
        return json.loads(admin.run(f"{curl} https://host2:2379/v3/{path} -d '{json.dumps(fields)}'"))

    token = call("auth/authenticate", name="web", password=password)["token"]
    assert "header" in call("kv/put", token, key="L3dlYi9h")  # /web/a
    assert "permission denied" in call("kv/put", token, key="L2FwcC9h")["message"]  # /app/a
    assert "user name is empty" in call("kv/put", key="L3dlYi9h")["message"]


def add_a_host(everyone):
    *old, new = everyone
    state = "cat /etc/kvorum/kvorum.env; systemctl show -P InvocationID kvorum"
    before = [host.run(state) for host in old]
    new.run("apt-get install -y ~/kvorum/dist/*.deb")

    old[0].run("kvorumutl cluster add host4")
    old[0].run("scp -rp host4 host4:")
    new.run("kvorumutl host install ~/host4")

    voters(old[0])
    assert [host.run(state) for host in old] == before


def lose_one_disk(everyone):
    """The settings of host1 do not name host4."""
    admin = everyone[0]
    before = voters(admin)
    admin.run(f"systemctl stop kvorum && rm -r {DATA} && systemctl start kvorum")
    after = voters(admin)
    assert [name for name in sorted(after) if after[name] != before[name]] == ["host1"]
    own = "kvorumctl --endpoints https://host1:2379 get /app/colour --consistency s --print-value-only"
    assert admin.run(own) == "three"


def restore(everyone, moment, colour):
    kept = [int(host.run(f"ls {DATA} | grep -c ^old- || true")) for host in everyone]

    on_all(everyone, "systemctl stop kvorum")
    on_all(everyone, f"{RESTORE} --to-time {moment}")
    on_all(everyone, "systemctl start kvorum")

    voters(everyone[0])
    assert everyone[0].run(COLOUR) == colour
    assert [int(host.run(f"ls -d {DATA}/old-*/member | wc -l")) - 1 for host in everyone] == kept


def lose_the_quorum(everyone):
    """The survivor is the host that the settings of the others do not name."""
    *lost, survivor = everyone
    lost[0].run("kvorumctl put /app/colour survives")
    lost[0].run("kvorumctl --endpoints https://host4:2379 get /app/colour")
    on_all(lost, "systemctl stop kvorum")

    survivor.run("systemctl stop kvorum")
    survivor.run("kvorumutl host force-new-cluster")
    for host in lost:
        host.run("kvorumutl host rejoin")

    before = voters(lost[0])
    assert lost[0].run(COLOUR) == "survives"
    survivor.run("systemctl restart kvorum")  # only one start is forced
    assert voters(lost[0]) == before


def replace_the_cas(hosts):
    guide, admin = "docs/operating/tls.md", hosts.named["host1"]
    hosts.follow(guide, sections(guide)["Rotate the CA"].replace("host2 host3", "host2 host3 host4"))
    for host in hosts.named.values():  # the member must be able to read the new files at its start
        host.run("systemctl restart kvorum")
    voters(admin)
    assert admin.run(COLOUR) == "survives"


def lose_all_disks(everyone):
    admin = everyone[0]
    moment = moment_of(admin, "last")
    on_all(everyone, f"systemctl stop kvorum && rm -r {DATA}")
    on_all(everyone, "systemctl start --no-block kvorum")
    for host in everyone:
        host.until("systemctl show -P StatusText kvorum | grep 'no member that responds has data.*existing$'")
        assert host.run("systemctl show -P ActiveState kvorum") == "activating"
        host.run(f"! ls {DATA}/member/wal/*.wal")

    timeline = admin.run("kvorumutl archive list 2>&1 | grep ^file: | tail -1")  # each restore began one
    on_all(everyone, "systemctl stop kvorum")
    on_all(everyone, f"{RESTORE} --to-time {moment} {timeline}")
    on_all(everyone, "systemctl start kvorum")
    voters(admin)
    assert admin.run(COLOUR) == "last"
