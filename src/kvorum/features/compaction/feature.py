"""The entry point of automatic compaction."""

import asyncio

from kvorum.base.duration import Duration
from kvorum.features.host import Host
lazy from kvorum.features.compaction.near_quota import QuotaCompactor
lazy from kvorum.features.compaction.schedule import AutoCompaction, ByRevision, Periodic


def install(host: Host) -> None:
    config, node, loop = host.config, host.node, asyncio.get_running_loop()
    if retention := config.compaction_retention():
        rule = (
            ByRevision(retention)
            if config.auto_compaction_mode == "revision"
            else Periodic(Duration(retention), node.store.revision, loop.time())
        )
        propose = node.proposer.propose_as_leader
        scheduled = AutoCompaction(
            node.position, lambda: node.store.revision, propose, rule, loop, host.log, node.problems
        )
        host.services.add("automatic compaction", start=scheduled.start, stop=scheduled.stop)
    if config.auto_compaction_near_quota and config.quota_bytes:
        compactor = QuotaCompactor(node, host.revision_clock.history_seconds, host.log)
        host.services.add("compaction near the quota", start=compactor.start, stop=compactor.stop)
