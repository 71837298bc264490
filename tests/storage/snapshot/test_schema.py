"""The records that differ between etcd's file and Kvorum's are converted in both directions."""

import pytest

from kvorum.proto.auth_pb2 import Role, User
from kvorum.raft.types import ConfState
from kvorum.storage.mvcc.keyvalue import encode
from kvorum.storage.mvcc.revision import etcd_key, revision
from kvorum.storage.snapshot import schema

JOINT = b'{"voters":[1,2],"learners":[3],"voters_outgoing":[4,5],"learners_next":[5],"auto_leave":true}'
META = [(b"confState", JOINT), (b"consistent_index", (7).to_bytes(8)), (b"term", (2).to_bytes(8))]


def test_a_joint_configuration_keeps_all_its_parts():
    state = ConfState(
        voters=(1, 2), learners=(3,), voters_outgoing=(4, 5), learners_next=(5,), auto_leave=True
    )
    own = dict(schema.from_etcd(b"meta", [*META, (b"storageVersion", b"3.6.0")]))
    position = schema.SnapshotPosition(7, 2, state)
    assert schema.own_position(own.get) == schema.etcds_position(dict(META).get) == position
    assert [*schema.to_etcd(b"meta", own.items())] == META
    empty = schema.SnapshotPosition(0, 0, schema.conf_state_from_json(b"{}"))
    assert schema.own_position({}.get) == schema.etcds_position({}.get) == empty


@pytest.mark.parametrize("member", [0, 1 << 64, 1.5, '"1"'])
def test_a_configuration_has_only_member_ids(member):
    with pytest.raises(schema.SchemaError, match="is not a configuration"):
        schema.conf_state_from_json(f'{{"voters":[{member}]}}'.encode())


def test_the_storage_version_is_that_of_the_cluster_from_3_6_on():
    for cluster, stored in ((None, None), (b"3.5.9", None), (b"3.6.4", b"3.6.0"), (b"4", b"4.0.0")):
        records = dict(schema.with_storage_version([*META, (b"storageVersion", b"old")], cluster))
        assert (records.pop(b"storageVersion", None), records) == (stored, dict(META))


def test_only_the_members_and_the_position_remain_without_v3():
    kept = [name for name in schema.BUCKETS if [*schema.without_v3(name, iter(META))] == META]
    assert kept == [b"cluster", b"members", b"members_removed", b"meta"]


@pytest.mark.parametrize(("bucket", "kind"), [(b"authUsers", User), (b"authRoles", Role)])
def test_a_name_may_be_longer_than_a_key_of_lmdb(bucket, kind):
    records = [(name, kind(name=name).SerializeToString()) for name in (b"a" * 600, b"b")]
    own = dict(schema.from_etcd(bucket, records))
    assert max(map(len, own)) <= 511
    assert [*schema.to_etcd(bucket, own.items())] == records


@pytest.mark.parametrize("fields", [(b"", 3, 3, 1), (b"k", 0, 3, 1), (b"k", 2, 2, 1), (b"k", 3, 3, 0)])
def test_a_key_value_must_belong_to_its_revision(fields):
    with pytest.raises(schema.SchemaError, match="is not of its revision"):
        list(schema.from_etcd(b"key", [(etcd_key(revision(3, 0)), encode(*fields, b"v", 0))]))
