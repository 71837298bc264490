"""The guide "Kubernetes on Kvorum" works with a real API server. ``make test-kubernetes`` installs one."""

import os
import re
import sys
from pathlib import Path

import pytest

from tests.support import peers
from tests.support.ports import free_port
from tests.system.docs.pages import matches, page, page_commands
from tests.system.docs.shell import outputs

pytestmark = pytest.mark.long

HIDDEN = re.compile(r"^<!-- hidden\n(.*?)^-->$", re.MULTILINE | re.DOTALL)
"""Commands that the test runs, but that a reader does not need."""

OVERWRITES = r"""
# Overwrites

```console
$ source practice.sh
$ make_ca first; cp pki/first.crt pki/ca.crt
$ for name in cp1 cp2 cp3 client; do issue first $name; done
$ export ETCD_AUTO_COMPACTION_NEAR_QUOTA=true ETCD_QUOTA_BACKEND_BYTES=5000000
$ export ETCD_ARCHIVE_URL=file://$PWD/archive ETCD_ARCHIVE_MAX_LAG=250ms
$ for m in cp1 cp2 cp3; do start kvorum $m; done; ready cp1 cp2 cp3
$ start_apiserver --etcd-compaction-interval=15s; retry kubectl create configmap busy
$ maps=https://127.0.0.1:6443/api/v1/namespaces/default/configmaps; token=$(cut -d, -f1 pki/tokens.csv)
$ api=(curl -fsSN --cacert pki/apiserver.crt -H "Authorization: Bearer $token")
$ "${api[@]}" "$maps?watch=1" >events 2>watch.log & pids[watch]=$!; retry grep -q ADDED events
$ body() { printf '{"metadata":{"name":"busy"},"data":{"value":"%0500000d"}}' $1; }
$ put() { body $1 | "${api[@]}" -X PUT -H Content-Type:application/json -d @- $maps/busy -o response; }
$ for n in $(seq 100); do put $n; done; middle=$(grep -oP 'resourceVersion": ?"\K\d+' response)
$ for n in $(seq 101 200); do put $n; done
$ retry grep -q '0000200"' events; grep -c MODIFIED events
200
$ etcdctl alarm list; grep -q 'because the quota is near' cp?.log && echo compacted
compacted
$ has_compacted() { etcdctl get compact_rev_key --print-value-only | grep "^[1-9]"; }; retry has_compacted
$ etcdctl get any --rev=$middle 2>&1 | tail -1
...required revision has been compacted
$ grep -cE 'space exceeded|watch chan error|Terminating all watchers.*compacted' apiserver.log || true
0
$ stop watch apiserver cp1 cp2 cp3 2>stop.log
$ kvorumutl archive restore archive --data-dir past --to-revision $middle --bump-revision 0 >log 2>&1
$ kvorumutl hashkv past -w json | grep -cP "hashRevision\": ?$middle\b"
1
```
"""
"""Twenty quotas of updates of one ConfigMap, while a client watches and the API server compacts too."""


def rehearse(tmp_path, guide):
    """Run the commands of a page beside practice.sh, check their outputs, and return those."""
    programs, directory = tmp_path / "bin", tmp_path / "practice"
    programs.mkdir()
    directory.mkdir()
    for name in (peers.ETCD_3_7, peers.ETCDCTL_3_7, peers.ETCDUTL_3_7, "kube-apiserver", "kubectl", "curl"):
        (programs / Path(name).name.removesuffix("-3.7")).symlink_to(peers.program(name))
    ports = {port: str(free_port()) for port in ("2379", "2380", "2381", "6443")}

    def here(text):
        return re.sub("|".join(ports), lambda found: ports[found[0]], text)

    (directory / "practice.sh").write_text(here(page("examples/kubernetes/practice.sh")))
    commands = page_commands(here(guide))
    path = os.pathsep.join([str(programs), str(Path(sys.executable).parent), os.environ["PATH"]])
    environment = {"PATH": path, "HOME": str(tmp_path)}
    printed = outputs([command.text for command in commands], directory, environment, 1200)
    for command, actual in zip(commands, printed, strict=True):
        assert matches(command.output, actual), f"line {command.line}: $ {command.text}\n{actual}"
    return printed


@pytest.mark.slow
@pytest.mark.kubernetes
@pytest.mark.timeout(1500)
def test_history_does_not_fill_the_quota(tmp_path):
    rehearse(tmp_path, OVERWRITES)


@pytest.mark.slow
@pytest.mark.kubernetes
@pytest.mark.timeout(1500)
def test_no_object_is_lost(tmp_path):
    guide = HIDDEN.sub(r"```console\n\1```", page("docs/operating/kubernetes.md"))
    printed = rehearse(tmp_path, guide)
    counts = map(int, re.findall(r"(\d+) written", "".join(printed)))
    swapped, rotated, added, restored, restored_again, back = counts
    assert 0 < swapped < rotated < added <= restored == restored_again < back
