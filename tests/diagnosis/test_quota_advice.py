"""A compaction is advised only if it may free the quota, and follows a backup unless that is proven."""

import asyncio

import pytest

from kvorum.client import AsyncClient, Client, EtcdError
from kvorum.client.address import parse_address
from kvorum.diagnosis.doctor.facts import gather
from kvorum.diagnosis.doctor.key_space import measure_keys
from kvorum.diagnosis.doctor.quota import quota_findings
from kvorum.diagnosis.shell import Shell
from tests.diagnosis.advice import paste
from tests.support import process
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.long,
    pytest.mark.parametrize("server", [process.kvorum, pytest.param(process.etcd37, marks=pytest.mark.slow)]),
]
VALUE = bytes(200_000)


def fill(member, keys):
    """Write until the quota is exceeded, and return the finding."""

    async def examine():
        async with AsyncClient(member.endpoint) as client:
            facts = await gather(client, [parse_address(member.endpoint)], None)
            return next(
                quota_findings(
                    facts.members, Shell({"endpoints": member.endpoint}), await measure_keys(client)
                )
            )

    with Client(member.endpoint) as client:
        client.put("setting", "old")
        client.put("setting", "new")
        with pytest.raises(EtcdError, match="space exceeded"):
            wait_until(lambda: not client.put(next(keys), VALUE), "a full quota")
        wait_until(lambda: client.maintenance.status().errors, "the alarm")
    return asyncio.run(examine())


def test_the_history_stays_if_current_values_fill_the_quota(server, start_member, tmp_path):
    member = start_member(server(), flags=["--quota-backend-bytes=3000000"])
    finding = fill(member, map(str, range(1000)))
    assert "First raise --quota-backend-bytes" in finding.advice, finding.cause
    member.flags = ("--quota-backend-bytes=30000000",)
    member.restart()
    paste(finding.commands, directory=tmp_path)
    with Client(member.endpoint) as client:
        client.put("more", VALUE)
        assert client.get("setting", revision=2).value == b"old"


def test_a_compaction_names_its_loss_and_needs_a_measurement_or_a_backup(server, start_member, tmp_path):
    member = start_member(server(), flags=["--quota-backend-bytes=3000000"])
    finding = fill(member, iter(["same"] * 1000))
    assert "can no longer be read" in finding.advice
    assert "--auto-compaction-retention" in finding.advice
    paste(finding.commands, directory=tmp_path)
    is_measured = server is process.kvorum
    assert ("and the history" in finding.cause) == is_measured
    assert any(tmp_path.glob("before-compaction-*.db")) != is_measured
    with Client(member.endpoint) as client:
        client.put("more", VALUE)
        assert (client.get("setting").value, client.get("same").value) == (b"new", VALUE)
