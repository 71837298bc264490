"""``/v2/stats``: the state of this member, of the leader's followers, and of the store.

Source of behaviour: etcd 3.4.23 ``v2http/client.go`` (statsHandler), ``v2stats/server.go``, ``leader.go``.
"""

import time
from typing import Final, final

from kvorum.api.v2_auth.errors import MessageError
from kvorum.base.duration import Duration
from kvorum.base.go_json import json_string
from kvorum.features.host import Host
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import APPLICATION_JSON, HttpRequest, HttpResponse
from kvorum.storage.v2.times import format_time
from kvorum.telemetry.logging import hex_id

PREFIX: Final = "/v2/stats"


@final
class StatsHandlers:
    def __init__(self, host: Host) -> None:
        self._node: Final = host.node
        self._peers: Final = host.peers.metrics
        self._name: Final = host.config.name
        self._started: Final = time.time_ns()

    def install(self, http: HttpServer) -> None:
        http.route("GET", PREFIX + "/store", self.store)
        http.route("GET", PREFIX + "/self", self.self_stats)
        http.route("GET", PREFIX + "/leader", self.leader)

    def store(self, request: HttpRequest) -> HttpResponse:
        return HttpResponse(200, self._node.v2.store.stats_json(), (APPLICATION_JSON,))

    def self_stats(self, request: HttpRequest) -> HttpResponse:
        position = self._node.position
        state = "StateLeader" if position.is_leader else "StateFollower"
        leader = hex_id(position.leader) if position.leader else ""
        uptime = Duration.from_seconds(self._node.timers.time() - position.leader_since)
        since = format_time(time.time_ns() - uptime)
        text = (
            f'{{"name":{json_string(self._name)},"id":"{hex_id(position.member_id)}","state":"{state}",'
            f'"startTime":"{format_time(self._started)}","leaderInfo":{{"leader":"{leader}",'
            f'"uptime":"{uptime}","startTime":"{since}"}},'
            f"{self._peers.appends_json()}}}"
        )
        return HttpResponse(200, text.encode(), (APPLICATION_JSON,))

    def leader(self, request: HttpRequest) -> HttpResponse:
        """Return the followers. Only the leader answers."""
        position = self._node.position
        if not position.is_leader:
            return MessageError(403, "not current leader").response()
        followers = ",".join(
            f'"{hex_id(member.id)}":{self._peers.follower_json(hex_id(member.id))}'
            for member in self._node.cluster.listed()
            if member.id != position.member_id
        )
        text = f'{{"leader":"{hex_id(position.member_id)}","followers":{{{followers}}}}}'
        return HttpResponse(200, text.encode(), (APPLICATION_JSON,))
