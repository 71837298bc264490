"""The rendered pods form a cluster, without an API server. ``test_cluster.py`` has the longer procedures."""

from copy import deepcopy
from uuid import uuid4

import pytest

from tests.system.deploy.helm.chart import SECURE, render, secrets_for
from tests.system.deploy.helm.node import Node, Writer

pytestmark = pytest.mark.long


class Rendered:
    """Holds resources in place of an API server, and creates pods as the controllers would."""

    def __init__(self):
        self.resources, self.phases = {}, {}

    def apply(self, resources):
        self.resources = self.resources | resources
        stateful = self.get("StatefulSet", "kvorum")["spec"]
        for name in (f"kvorum-{at}" for at in range(stateful["replicas"])):
            claim = f"data-{name}"
            self.resources.setdefault(("PersistentVolumeClaim", claim), {"metadata": {"uid": uuid4().hex}})
            template = deepcopy(stateful["template"])
            template["spec"] |= {"hostname": name, "subdomain": stateful["serviceName"]}
            template["spec"]["volumes"].append(
                {"name": "data", "persistentVolumeClaim": {"claimName": claim}}
            )
            self.create(name, template)

    def create(self, name, template):
        metadata = template["metadata"] | {"name": name, "uid": uuid4().hex}
        self.resources.setdefault(("Pod", name), template | {"metadata": metadata})

    def get(self, kind, name):
        return self.resources.get((kind, name))

    def pods(self):
        return [one for (kind, _), one in self.resources.copy().items() if kind == "Pod"]

    def report(self, pod, phase, is_ready):
        self.phases[pod["metadata"]["name"]] = phase

    def release(self, pod):
        del self.resources["Pod", pod["metadata"]["name"]]


@pytest.mark.slow
def test_a_secure_cluster_grows_and_replaces_a_lost_volume(network, tmp_path):
    api, one, three = Rendered(), render(SECURE | {"replicas": 1}), render(SECURE)
    api.apply(one | {("Secret", each["metadata"]["name"]): each for each in secrets_for(one, tmp_path)})
    with Node(network, api) as node:
        node.wait_voters(1)
        api.create("job", one["Job", "kvorum-auth"]["spec"]["template"])
        node.wait(lambda: api.phases.get("job") in ("Succeeded", "Failed"), "the Job")
        assert api.phases["job"] == "Succeeded", node.pods["job"].machine.log.read_text()
        writer = Writer(node)
        api.apply(three)
        before = node.wait_voters(3)
        # Pod 0 has started with a list of one member. With that list, it would now found a second cluster.
        api.get("Pod", "kvorum-0")["metadata"]["deletionTimestamp"] = "now"
        node.wait(lambda: api.get("Pod", "kvorum-0") is None, "the deletion")
        del api.resources["PersistentVolumeClaim", "data-kvorum-0"]
        api.apply(three)
        after = node.wait_voters(3)
        assert [name for name in after if after[name] != before[name]] == ["kvorum-0"]
        writer.check()
        with pytest.raises(AssertionError, match="permission denied"):
            node.pods["kvorum-0"].machine.run(
                "kvorumctl", "get", "a", environment=node.pods["kvorum-0"].variables
            )
