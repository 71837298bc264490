"""What members publish through the log, written as the PUT to the v2 tree that etcd used up to 3.4.

A member publishes its name and client URLs, and the leader publishes the cluster version. ``requests.encode``
adds the PUT to the entry, so that each release finds a form that it can apply. Source: etcd
``server/etcdserver/server.go`` (publish, publishV3), ``apply_v2.go``.
"""

from kvorum.base.go_json import json_text
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.proto.membership_pb2 import ClusterMemberAttrSetRequest, ClusterVersionSetRequest
from kvorum.storage.v2.request import V2Request
from kvorum.telemetry.logging import hex_id


def version_put(body: bytes) -> bytes:
    version = ClusterVersionSetRequest.FromString(body).ver
    return V2Request("PUT", "/0/version", version).encode()


def attributes_put(body: bytes) -> bytes:
    request = ClusterMemberAttrSetRequest.FromString(body)
    attributes = request.member_attributes
    member = MemberInfo(request.member_ID, (), attributes.name, tuple(attributes.client_urls))
    path = f"/0/members/{hex_id(member.id)}/attributes"
    return V2Request("PUT", path, json_text(member.attributes())).encode()
