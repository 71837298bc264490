"""Publishes a member's name and client URLs to the cluster through the log, before it serves clients.

Source: etcd ``server/etcdserver/server.go`` (publishV3).
"""

import asyncio
from functools import partial
from typing import Final, final

from kvorum.cluster.membership import Cluster
from kvorum.config.settings import Config
from kvorum.errors import ERR_REQUEST_TOO_MANY_REQUESTS, ERR_STOPPED
from kvorum.proto.membership_pb2 import Attributes, ClusterMemberAttrSetRequest
from kvorum.runtime import failpoint
from kvorum.runtime.callbacks import settle
from kvorum.server.proposals import Propose
from kvorum.state import request_numbers
from kvorum.state.apply.applier import Result
from kvorum.telemetry.logging import Logger, hex_id

_RETRY_SECONDS: Final = 0.5


def attributes_request(config: Config, member_id: int) -> bytes:
    attributes = Attributes(name=config.name, client_urls=map(str, config.advertise_client_urls))
    return ClusterMemberAttrSetRequest(member_ID=member_id, member_attributes=attributes).SerializeToString()


@final
class Publisher:
    """Proposes the member's attributes until they are applied.

    ``failed`` is resolved with the error when the member can't continue. ``skip`` makes the request skip
    revisions (``state/apply/revision_skip.py``).
    """

    def __init__(
        self,
        config: Config,
        propose: Propose,
        cluster: Cluster,
        failed: asyncio.Future[BaseException],
        log: Logger,
        skip: bytes = b"",
    ) -> None:
        self._propose: Final = propose
        self._failed: Final = failed
        self._log: Final = log
        urls = [str(url) for url in config.advertise_client_urls]
        self._number: Final = (
            request_numbers.REVISION_SKIP if skip else request_numbers.CLUSTER_MEMBER_ATTR_SET
        )
        self._body: Final = attributes_request(config, cluster.local_id) + skip
        self._fields: Final = {
            "local-member-id": hex_id(cluster.local_id),
            "local-member-attributes": f"{{Name:{config.name} ClientURLs:[{' '.join(urls)}]}}",
            "cluster-id": hex_id(cluster.id),
            "publish-timeout": str(config.request_timeout),
        }

    async def publish(self) -> None:
        """Return once the attributes are applied. Raises the member's error if it fails meanwhile."""
        if failpoint.enabled:
            failpoint.hit("beforePublishing")
        while True:
            error = (await self._attempt()).error
            if error is None:
                self._log.info("published local member to cluster through raft", self._fields)
                return
            self._log.warn(
                "failed to publish local member to cluster through raft", self._fields, error=error.message
            )

    async def _attempt(self) -> Result:
        applied: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
        try:
            self._propose(self._number, self._body, partial(settle, applied))
        except ERR_REQUEST_TOO_MANY_REQUESTS:  # the member has to apply thousands of entries first
            refused = Result(0, b"", ERR_REQUEST_TOO_MANY_REQUESTS())
            applied.get_loop().call_later(_RETRY_SECONDS, settle, applied, refused)
        except ERR_STOPPED:
            pass  # it was removed, and self-repair decides whether it exits or joins anew
        await asyncio.wait((applied, self._failed), return_when=asyncio.FIRST_COMPLETED)
        if self._failed.done():
            raise self._failed.result()
        return applied.result()
