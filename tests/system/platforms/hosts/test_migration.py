"""The migration guide and its rollback, on Debian's packages of etcd with their units: ``make test-deb``."""

import pytest

from tests.system.platforms.hosts.debian_hosts import Hosts, prepare, sections

GUIDE = "docs/operating/migrate.md"
PARTS = sections(GUIDE)
WAL, FILE = "If etcd has a separate WAL directory", "If etcd has a configuration file"
MOVE, COMPARE, BACK = "Move the files and start Kvorum", "Compare the state", "Roll back to etcd"
STATE = "etcdctl member list && etcdctl get --prefix '' -w fields | grep -v RaftTerm"


@pytest.fixture(scope="module", params=[12, 13], ids="debian{}".format)
def template(request, tmp_path_factory):
    script = "apt-get install -y etcd-server etcd-client ~/kvorum/dist/*.deb\n"
    script += "apt-get clean; systemctl disable etcd"
    return prepare(request.param, tmp_path_factory.mktemp("template") / "root", script)


@pytest.fixture
def hosts(tmp_path):
    with Hosts(tmp_path / "hosts") as hosts:
        yield hosts


def follow(hosts, host, *headings):
    for heading in headings:
        text = PARTS[heading].replace("[host1]#", f"[{host.name}]#")
        hosts.follow(GUIDE, text.replace("<!-- file host1 ", f"<!-- file {host.name} "))


def convert(hosts, host, *options):
    """Take all steps before the rollback, but of the conditional ones only ``options``."""
    steps = list(PARTS)[: list(PARTS).index(BACK)]
    follow(hosts, host, *(step for step in steps if step in options or not step.startswith("If ")))
    host.run("systemctl is-active kvorum && ! systemctl is-enabled etcd")


def roll_back(hosts, host):
    host.log_in()
    follow(hosts, host, BACK)
    host.run("systemctl is-active etcd && ! systemctl is-enabled kvorum")


def start(host):
    host.run("systemctl daemon-reload && systemctl enable --now etcd && etcdctl put greeting hello")
    return host


def there_and_back(hosts, options):
    """Convert each host with its options, and then roll each back, with a write before every step."""
    steps = [(convert, host, chosen) for host, chosen in options.items()]
    for step, host, chosen in steps + [(roll_back, host, ()) for host in options]:
        host.until("etcdctl endpoint health --cluster")
        host.run(f"etcdctl put {step.__name__} {host.name}")
        before = host.run(STATE)
        step(hosts, host, *chosen)
        assert host.run(STATE) == before


def as_variables(host, settings):
    lines = (f'ETCD_{name.upper().replace("-", "_")}="{value}"\n' for name, value in settings.items())
    host.write("/etc/default/etcd", "".join(lines), "a")


def as_flags(host, settings):
    """Replace the unit's command, as installers do, with each form of a flag."""
    forms = ("--{}={}", "--{} '{}'", "-{} '{}'")
    flags = " ".join(forms[number % 3].format(*pair) for number, pair in enumerate(settings.items()))
    unit = f"[Service]\nEnvironment=\nExecStart=\nExecStart=/usr/bin/etcd --pre-vote --key-file '' {flags}\n"
    host.write("/etc/systemd/system/etcd.service.d/flags.conf", unit + "WorkingDirectory=/var/lib/etcd\n")


def as_file(host, settings):
    host.write("/etc/etcd/etcd.yml", "\n".join(f"{name}: {value}" for name, value in settings.items()))
    host.write("/etc/default/etcd", 'DAEMON_ARGS="--config-file /etc/etcd/etcd.yml"\n', "a")


def test_one_member_as_the_package_installs_it(hosts, template):
    host = start(hosts.add(template))
    there_and_back(hosts, {host: ()})
    before = host.run(STATE)
    convert(hosts, host)
    host.run("apt-get purge -y etcd-server && systemctl restart kvorum")
    assert host.run(STATE) == before


def test_one_member_without_a_name_or_a_data_directory_whose_wal_joins_the_data(hosts, template):
    host = hosts.add(template)
    as_flags(host, {"snapshot-count": 3, "wal-dir": "the log"})
    there_and_back(hosts, {start(host): ()})


def test_three_members_with_variables_flags_and_a_file(hosts, template):
    options = {}
    for configure, own, chosen in (
        (as_variables, {}, ()),
        (as_flags, {"name": "two", "data-dir": "/var/lib/etcd", "wal-dir": "/srv/etcd/wal"}, (WAL,)),
        (
            as_file,
            {"name": "three", "data-dir": "/mnt/data", "wal-dir": "/srv/etcd/wal"},
            (WAL, FILE),
        ),
    ):
        host = hosts.add(template)
        settings = {
            "listen-client-urls": "http://0.0.0.0:2379",
            "listen-peer-urls": "http://0.0.0.0:2380",
            "advertise-client-urls": f"http://{host.name}:2379",
            "initial-advertise-peer-urls": f"http://{host.name}:2380",
            "initial-cluster": "host1=http://host1:2380,two=http://host2:2380,three=http://host3:2380",
            "initial-cluster-state": "new",
            "election-timeout": 3000,
        }
        configure(host, settings | own)
        host.run("mount -t tmpfs disk /srv && install -d -o etcd /srv/etcd /mnt/data")
        options[host] = chosen
    for host in options:
        host.run("systemctl daemon-reload && systemctl enable --now --no-block etcd")
    for host in options:
        host.until(r"journalctl -u etcd | grep 'cluster version.*\b3\.[45]'")
    there_and_back(hosts, options)


def test_neither_service_starts_without_the_files(hosts, template):
    host = start(hosts.add(template))
    convert(hosts, host)
    assert "Assertion failed" in host.run("systemctl stop kvorum && ! systemctl start etcd")
    host.run("systemctl start kvorum")
    roll_back(hosts, host)
    host.run("systemctl stop etcd && ! systemctl start kvorum && systemctl stop kvorum")
    convert(hosts, start(host))


def test_the_store_of_an_earlier_trial_is_neither_started_nor_taken_for_the_right_one(hosts, template):
    host = hosts.add(template)
    host.run("systemctl start kvorum && systemctl stop kvorum")
    with pytest.raises(AssertionError, match="Directory not empty"):
        convert(hosts, start(host))
    host.run("! systemctl is-active kvorum")
    host.run("sed -i /KVORUM_ETCD_VERSION/d $SETTINGS && systemctl start kvorum")
    with pytest.raises(AssertionError, match='> "Revision" : 1'):
        follow(hosts, host, COMPARE)
    host.run("systemctl stop kvorum && mv /var/lib/kvorum/data ~/trial")
    follow(hosts, host, MOVE, COMPARE)


def test_a_key_that_only_etcd_can_read_is_noticed_while_etcd_serves(hosts, template):
    host, url = hosts.add(template), "https://localhost:2379"
    host.run("mkdir /etc/etcd && cd /etc/etcd && kvorumutl cert create localhost && chown -R etcd: . && cd")
    files = {"cert-file": "/etc/etcd/localhost/server.crt", "key-file": "/etc/etcd/localhost/server.key"}
    as_variables(host, files | {"listen-client-urls": url, "advertise-client-urls": url})
    host.run(f"export ETCDCTL_ENDPOINTS={url} ETCDCTL_CACERT=/etc/etcd/ca.crt")
    with pytest.raises(AssertionError, match=r"(?is)--check-config.*permission denied"):
        convert(hosts, start(host))
    host.run("install -m 600 -o kvorum /etc/etcd/localhost/server.* /etc/kvorum/tls")
    host.run("sed -i 's|/etc/etcd/localhost|/etc/kvorum/tls|' $SETTINGS")
    follow(hosts, host, "Check the settings and record the state", "Check the disks", MOVE, COMPARE, BACK)


@pytest.mark.parametrize("configure", [as_variables, as_file])
def test_a_forced_start_of_etcd_is_not_repeated(hosts, template, configure):
    host = hosts.add(template)
    configure(host, {"data-dir": "/var/lib/etcd/default", "force-new-cluster": "true"})
    start(host).until("etcdctl member add two --learner --peer-urls http://localhost:22380")
    convert(hosts, host, *([FILE] if configure is as_file else []))
    host.run("etcdctl member remove $(etcdctl member list | grep :22380 | cut -d, -f1)")
    with pytest.raises(AssertionError, match=r"< .*unstarted"):
        follow(hosts, host, COMPARE)


def test_another_file_system_and_a_full_disk_are_noticed_while_etcd_serves(hosts, template):
    host = hosts.add(template)
    host.run("mount -t tmpfs -o size=150m disk /srv")
    as_variables(host, {"data-dir": "/srv/etcd"})
    with pytest.raises(AssertionError, match="Invalid cross-device link"):
        convert(hosts, start(host))
    host.run("NEW_DATA=/srv/kvorum NEW_WAL=/srv/kvorum/member/wal")
    with pytest.raises(AssertionError, match=r"needs \d+ MiB"):
        follow(hosts, host, "Copy the settings", "Check the disks")
    host.run("systemctl is-active etcd && mount -o remount,size=500m /srv")
    follow(hosts, host, "Check the disks", MOVE, COMPARE)
    host.run("DATA=/var/lib/etcd; WAL=$DATA/member/wal; declare -p DATA WAL >>/etc/kvorum/migration")
    with pytest.raises(AssertionError, match="Invalid cross-device link"):
        roll_back(hosts, host)
    host.run("systemctl is-active kvorum")


def test_credentials_are_needed_at_once_and_a_stopped_member_keeps_its_record(hosts, template):
    host = start(hosts.add(template))
    host.run("etcdctl user add root:secret && etcdctl auth enable")
    with pytest.raises(AssertionError, match=r"(?s)user list.*user name"):
        convert(hosts, host)
    host.run("systemctl is-active etcd && export ETCDCTL_USER=root:secret")
    convert(hosts, host)
    host.run("systemctl stop kvorum && unset ETCDCTL_COMMAND_TIMEOUT ETCDCTL_DIAL_TIMEOUT")
    follow(hosts, host, BACK)


def test_the_backup_guide_restores_a_converted_member(hosts, template):
    host, guide = start(hosts.add(template)), "docs/operating/procedures.md"
    convert(hosts, host)
    host.run("etcdctl put /app/colour green && etcdctl snapshot save backup.db && etcdctl del /app/colour")
    steps = sections(guide)["Restore a snapshot file"]
    hosts.follow(guide, steps.replace("[all]#", "[host1]#").replace("do scp ", "do true "))
    assert host.run("etcdctl get greeting --print-value-only") == "hello"
