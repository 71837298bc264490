from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class VitalsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class VitalsResponse(_message.Message):
    __slots__ = ("quota_bytes", "compact_revision", "uncompacted_seconds", "slow_syncs", "slow_sync_seconds", "stalled_seconds", "elections", "archive_lag_seconds", "archive_max_lag_seconds", "is_root", "certificates", "open_client_urls", "open_peer_urls", "problems", "peers", "other_data", "keyless_leases", "lost_audit_lines", "audit_loss_age_seconds", "is_auth_enabled", "v2_ignores_auth", "quota_used_bytes", "encrypts_archive", "repair", "broken_links", "max_learners", "max_request_bytes", "max_txn_ops", "heartbeat_interval_ms", "election_timeout_ms", "auth_token_type", "peers_with_other_token", "slow_sync_cpu_seconds", "slow_sync_disk_seconds", "instance", "failed_work", "auth_revision", "release", "commit", "refusals")
    QUOTA_BYTES_FIELD_NUMBER: _ClassVar[int]
    COMPACT_REVISION_FIELD_NUMBER: _ClassVar[int]
    UNCOMPACTED_SECONDS_FIELD_NUMBER: _ClassVar[int]
    SLOW_SYNCS_FIELD_NUMBER: _ClassVar[int]
    SLOW_SYNC_SECONDS_FIELD_NUMBER: _ClassVar[int]
    STALLED_SECONDS_FIELD_NUMBER: _ClassVar[int]
    ELECTIONS_FIELD_NUMBER: _ClassVar[int]
    ARCHIVE_LAG_SECONDS_FIELD_NUMBER: _ClassVar[int]
    ARCHIVE_MAX_LAG_SECONDS_FIELD_NUMBER: _ClassVar[int]
    IS_ROOT_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
    OPEN_CLIENT_URLS_FIELD_NUMBER: _ClassVar[int]
    OPEN_PEER_URLS_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    PEERS_FIELD_NUMBER: _ClassVar[int]
    OTHER_DATA_FIELD_NUMBER: _ClassVar[int]
    KEYLESS_LEASES_FIELD_NUMBER: _ClassVar[int]
    LOST_AUDIT_LINES_FIELD_NUMBER: _ClassVar[int]
    AUDIT_LOSS_AGE_SECONDS_FIELD_NUMBER: _ClassVar[int]
    IS_AUTH_ENABLED_FIELD_NUMBER: _ClassVar[int]
    V2_IGNORES_AUTH_FIELD_NUMBER: _ClassVar[int]
    QUOTA_USED_BYTES_FIELD_NUMBER: _ClassVar[int]
    ENCRYPTS_ARCHIVE_FIELD_NUMBER: _ClassVar[int]
    REPAIR_FIELD_NUMBER: _ClassVar[int]
    BROKEN_LINKS_FIELD_NUMBER: _ClassVar[int]
    MAX_LEARNERS_FIELD_NUMBER: _ClassVar[int]
    MAX_REQUEST_BYTES_FIELD_NUMBER: _ClassVar[int]
    MAX_TXN_OPS_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_INTERVAL_MS_FIELD_NUMBER: _ClassVar[int]
    ELECTION_TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    AUTH_TOKEN_TYPE_FIELD_NUMBER: _ClassVar[int]
    PEERS_WITH_OTHER_TOKEN_FIELD_NUMBER: _ClassVar[int]
    SLOW_SYNC_CPU_SECONDS_FIELD_NUMBER: _ClassVar[int]
    SLOW_SYNC_DISK_SECONDS_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    FAILED_WORK_FIELD_NUMBER: _ClassVar[int]
    AUTH_REVISION_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    REFUSALS_FIELD_NUMBER: _ClassVar[int]
    quota_bytes: int
    compact_revision: int
    uncompacted_seconds: float
    slow_syncs: int
    slow_sync_seconds: float
    stalled_seconds: float
    elections: int
    archive_lag_seconds: float
    archive_max_lag_seconds: float
    is_root: bool
    certificates: _containers.RepeatedCompositeFieldContainer[CertificateInUse]
    open_client_urls: _containers.RepeatedScalarFieldContainer[str]
    open_peer_urls: _containers.RepeatedScalarFieldContainer[str]
    problems: _containers.RepeatedCompositeFieldContainer[CurrentProblem]
    peers: _containers.RepeatedCompositeFieldContainer[PeerConnection]
    other_data: _containers.RepeatedCompositeFieldContainer[StoredRecords]
    keyless_leases: int
    lost_audit_lines: int
    audit_loss_age_seconds: float
    is_auth_enabled: bool
    v2_ignores_auth: bool
    quota_used_bytes: int
    encrypts_archive: bool
    repair: RepairStatus
    broken_links: _containers.RepeatedCompositeFieldContainer[BrokenPeerLink]
    max_learners: int
    max_request_bytes: int
    max_txn_ops: int
    heartbeat_interval_ms: int
    election_timeout_ms: int
    auth_token_type: str
    peers_with_other_token: _containers.RepeatedScalarFieldContainer[int]
    slow_sync_cpu_seconds: float
    slow_sync_disk_seconds: float
    instance: int
    failed_work: _containers.RepeatedCompositeFieldContainer[FailedWork]
    auth_revision: int
    release: str
    commit: str
    refusals: _containers.RepeatedCompositeFieldContainer[LastingRefusal]
    def __init__(self, quota_bytes: _Optional[int] = ..., compact_revision: _Optional[int] = ..., uncompacted_seconds: _Optional[float] = ..., slow_syncs: _Optional[int] = ..., slow_sync_seconds: _Optional[float] = ..., stalled_seconds: _Optional[float] = ..., elections: _Optional[int] = ..., archive_lag_seconds: _Optional[float] = ..., archive_max_lag_seconds: _Optional[float] = ..., is_root: _Optional[bool] = ..., certificates: _Optional[_Iterable[_Union[CertificateInUse, _Mapping]]] = ..., open_client_urls: _Optional[_Iterable[str]] = ..., open_peer_urls: _Optional[_Iterable[str]] = ..., problems: _Optional[_Iterable[_Union[CurrentProblem, _Mapping]]] = ..., peers: _Optional[_Iterable[_Union[PeerConnection, _Mapping]]] = ..., other_data: _Optional[_Iterable[_Union[StoredRecords, _Mapping]]] = ..., keyless_leases: _Optional[int] = ..., lost_audit_lines: _Optional[int] = ..., audit_loss_age_seconds: _Optional[float] = ..., is_auth_enabled: _Optional[bool] = ..., v2_ignores_auth: _Optional[bool] = ..., quota_used_bytes: _Optional[int] = ..., encrypts_archive: _Optional[bool] = ..., repair: _Optional[_Union[RepairStatus, _Mapping]] = ..., broken_links: _Optional[_Iterable[_Union[BrokenPeerLink, _Mapping]]] = ..., max_learners: _Optional[int] = ..., max_request_bytes: _Optional[int] = ..., max_txn_ops: _Optional[int] = ..., heartbeat_interval_ms: _Optional[int] = ..., election_timeout_ms: _Optional[int] = ..., auth_token_type: _Optional[str] = ..., peers_with_other_token: _Optional[_Iterable[int]] = ..., slow_sync_cpu_seconds: _Optional[float] = ..., slow_sync_disk_seconds: _Optional[float] = ..., instance: _Optional[int] = ..., failed_work: _Optional[_Iterable[_Union[FailedWork, _Mapping]]] = ..., auth_revision: _Optional[int] = ..., release: _Optional[str] = ..., commit: _Optional[str] = ..., refusals: _Optional[_Iterable[_Union[LastingRefusal, _Mapping]]] = ...) -> None: ...

class LastingRefusal(_message.Message):
    __slots__ = ("port", "reason", "summary", "advice", "is_urgent", "count", "first_age_seconds", "last_age_seconds", "client", "detail")
    PORT_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    ADVICE_FIELD_NUMBER: _ClassVar[int]
    IS_URGENT_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    FIRST_AGE_SECONDS_FIELD_NUMBER: _ClassVar[int]
    LAST_AGE_SECONDS_FIELD_NUMBER: _ClassVar[int]
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    DETAIL_FIELD_NUMBER: _ClassVar[int]
    port: str
    reason: str
    summary: str
    advice: str
    is_urgent: bool
    count: int
    first_age_seconds: float
    last_age_seconds: float
    client: str
    detail: str
    def __init__(self, port: _Optional[str] = ..., reason: _Optional[str] = ..., summary: _Optional[str] = ..., advice: _Optional[str] = ..., is_urgent: _Optional[bool] = ..., count: _Optional[int] = ..., first_age_seconds: _Optional[float] = ..., last_age_seconds: _Optional[float] = ..., client: _Optional[str] = ..., detail: _Optional[str] = ...) -> None: ...

class FailedWork(_message.Message):
    __slots__ = ("kind", "seconds", "how", "is_limited", "is_at_limit", "error", "most_affected", "holder", "held", "held_by_all")
    KIND_FIELD_NUMBER: _ClassVar[int]
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    HOW_FIELD_NUMBER: _ClassVar[int]
    IS_LIMITED_FIELD_NUMBER: _ClassVar[int]
    IS_AT_LIMIT_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    MOST_AFFECTED_FIELD_NUMBER: _ClassVar[int]
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    HELD_BY_ALL_FIELD_NUMBER: _ClassVar[int]
    kind: str
    seconds: _containers.RepeatedCompositeFieldContainer[WorkCounts]
    how: str
    is_limited: bool
    is_at_limit: bool
    error: str
    most_affected: str
    holder: str
    held: int
    held_by_all: int
    def __init__(self, kind: _Optional[str] = ..., seconds: _Optional[_Iterable[_Union[WorkCounts, _Mapping]]] = ..., how: _Optional[str] = ..., is_limited: _Optional[bool] = ..., is_at_limit: _Optional[bool] = ..., error: _Optional[str] = ..., most_affected: _Optional[str] = ..., holder: _Optional[str] = ..., held: _Optional[int] = ..., held_by_all: _Optional[int] = ...) -> None: ...

class WorkCounts(_message.Message):
    __slots__ = ("age_seconds", "failed", "total")
    AGE_SECONDS_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    age_seconds: float
    failed: int
    total: int
    def __init__(self, age_seconds: _Optional[float] = ..., failed: _Optional[int] = ..., total: _Optional[int] = ...) -> None: ...

class RepairStatus(_message.Message):
    __slots__ = ("name", "state", "member_id", "cluster_id", "leader_id", "last_term", "last_index", "is_damaged", "members", "auto_join", "auto_repair", "auto_remove_after_seconds", "force_new_cluster", "stays_learner", "recent_repairs", "last_repair_age_seconds", "set_aside_copies", "set_aside_bytes", "set_aside_path", "problems", "waiting", "advice", "survivor", "former_id", "empty_join_age_seconds", "conclusions", "wait")
    NAME_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    LEADER_ID_FIELD_NUMBER: _ClassVar[int]
    LAST_TERM_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    IS_DAMAGED_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    AUTO_JOIN_FIELD_NUMBER: _ClassVar[int]
    AUTO_REPAIR_FIELD_NUMBER: _ClassVar[int]
    AUTO_REMOVE_AFTER_SECONDS_FIELD_NUMBER: _ClassVar[int]
    FORCE_NEW_CLUSTER_FIELD_NUMBER: _ClassVar[int]
    STAYS_LEARNER_FIELD_NUMBER: _ClassVar[int]
    RECENT_REPAIRS_FIELD_NUMBER: _ClassVar[int]
    LAST_REPAIR_AGE_SECONDS_FIELD_NUMBER: _ClassVar[int]
    SET_ASIDE_COPIES_FIELD_NUMBER: _ClassVar[int]
    SET_ASIDE_BYTES_FIELD_NUMBER: _ClassVar[int]
    SET_ASIDE_PATH_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    ADVICE_FIELD_NUMBER: _ClassVar[int]
    SURVIVOR_FIELD_NUMBER: _ClassVar[int]
    FORMER_ID_FIELD_NUMBER: _ClassVar[int]
    EMPTY_JOIN_AGE_SECONDS_FIELD_NUMBER: _ClassVar[int]
    CONCLUSIONS_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    name: str
    state: str
    member_id: int
    cluster_id: int
    leader_id: int
    last_term: int
    last_index: int
    is_damaged: bool
    members: _containers.RepeatedCompositeFieldContainer[KnownMember]
    auto_join: bool
    auto_repair: bool
    auto_remove_after_seconds: float
    force_new_cluster: bool
    stays_learner: bool
    recent_repairs: int
    last_repair_age_seconds: float
    set_aside_copies: int
    set_aside_bytes: int
    set_aside_path: str
    problems: _containers.RepeatedCompositeFieldContainer[CurrentProblem]
    waiting: _containers.RepeatedCompositeFieldContainer[WaitingMember]
    advice: str
    survivor: str
    former_id: int
    empty_join_age_seconds: float
    conclusions: _containers.RepeatedCompositeFieldContainer[Conclusion]
    wait: Wait
    def __init__(self, name: _Optional[str] = ..., state: _Optional[str] = ..., member_id: _Optional[int] = ..., cluster_id: _Optional[int] = ..., leader_id: _Optional[int] = ..., last_term: _Optional[int] = ..., last_index: _Optional[int] = ..., is_damaged: _Optional[bool] = ..., members: _Optional[_Iterable[_Union[KnownMember, _Mapping]]] = ..., auto_join: _Optional[bool] = ..., auto_repair: _Optional[bool] = ..., auto_remove_after_seconds: _Optional[float] = ..., force_new_cluster: _Optional[bool] = ..., stays_learner: _Optional[bool] = ..., recent_repairs: _Optional[int] = ..., last_repair_age_seconds: _Optional[float] = ..., set_aside_copies: _Optional[int] = ..., set_aside_bytes: _Optional[int] = ..., set_aside_path: _Optional[str] = ..., problems: _Optional[_Iterable[_Union[CurrentProblem, _Mapping]]] = ..., waiting: _Optional[_Iterable[_Union[WaitingMember, _Mapping]]] = ..., advice: _Optional[str] = ..., survivor: _Optional[str] = ..., former_id: _Optional[int] = ..., empty_join_age_seconds: _Optional[float] = ..., conclusions: _Optional[_Iterable[_Union[Conclusion, _Mapping]]] = ..., wait: _Optional[_Union[Wait, _Mapping]] = ...) -> None: ...

class Wait(_message.Message):
    __slots__ = ("obstacle", "remedies")
    OBSTACLE_FIELD_NUMBER: _ClassVar[int]
    REMEDIES_FIELD_NUMBER: _ClassVar[int]
    obstacle: str
    remedies: _containers.RepeatedCompositeFieldContainer[Remedy]
    def __init__(self, obstacle: _Optional[str] = ..., remedies: _Optional[_Iterable[_Union[Remedy, _Mapping]]] = ...) -> None: ...

class Remedy(_message.Message):
    __slots__ = ("kind", "names", "option")
    KIND_FIELD_NUMBER: _ClassVar[int]
    NAMES_FIELD_NUMBER: _ClassVar[int]
    OPTION_FIELD_NUMBER: _ClassVar[int]
    kind: str
    names: _containers.RepeatedScalarFieldContainer[str]
    option: str
    def __init__(self, kind: _Optional[str] = ..., names: _Optional[_Iterable[str]] = ..., option: _Optional[str] = ...) -> None: ...

class Conclusion(_message.Message):
    __slots__ = ("kind", "member", "headline", "advice", "cause")
    KIND_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    HEADLINE_FIELD_NUMBER: _ClassVar[int]
    ADVICE_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    kind: str
    member: str
    headline: str
    advice: str
    cause: str
    def __init__(self, kind: _Optional[str] = ..., member: _Optional[str] = ..., headline: _Optional[str] = ..., advice: _Optional[str] = ..., cause: _Optional[str] = ...) -> None: ...

class WaitingMember(_message.Message):
    __slots__ = ("name", "cause", "age_seconds", "obstacle", "advice")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    AGE_SECONDS_FIELD_NUMBER: _ClassVar[int]
    OBSTACLE_FIELD_NUMBER: _ClassVar[int]
    ADVICE_FIELD_NUMBER: _ClassVar[int]
    name: str
    cause: str
    age_seconds: float
    obstacle: str
    advice: str
    def __init__(self, name: _Optional[str] = ..., cause: _Optional[str] = ..., age_seconds: _Optional[float] = ..., obstacle: _Optional[str] = ..., advice: _Optional[str] = ...) -> None: ...

class KnownMember(_message.Message):
    __slots__ = ("id", "name", "is_learner", "client_urls")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    IS_LEARNER_FIELD_NUMBER: _ClassVar[int]
    CLIENT_URLS_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: str
    is_learner: bool
    client_urls: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, id: _Optional[int] = ..., name: _Optional[str] = ..., is_learner: _Optional[bool] = ..., client_urls: _Optional[_Iterable[str]] = ...) -> None: ...

class PeerConnection(_message.Message):
    __slots__ = ("id", "is_connected")
    ID_FIELD_NUMBER: _ClassVar[int]
    IS_CONNECTED_FIELD_NUMBER: _ClassVar[int]
    id: int
    is_connected: bool
    def __init__(self, id: _Optional[int] = ..., is_connected: _Optional[bool] = ...) -> None: ...

class BrokenPeerLink(_message.Message):
    __slots__ = ("source", "target", "stalls")
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    STALLS_FIELD_NUMBER: _ClassVar[int]
    source: int
    target: int
    stalls: bool
    def __init__(self, source: _Optional[int] = ..., target: _Optional[int] = ..., stalls: _Optional[bool] = ...) -> None: ...

class StoredRecords(_message.Message):
    __slots__ = ("kind", "records", "size_bytes")
    KIND_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    kind: str
    records: int
    size_bytes: int
    def __init__(self, kind: _Optional[str] = ..., records: _Optional[int] = ..., size_bytes: _Optional[int] = ...) -> None: ...

class CurrentProblem(_message.Message):
    __slots__ = ("kind", "summary", "cause", "advice", "is_urgent", "age_seconds", "wait")
    KIND_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    ADVICE_FIELD_NUMBER: _ClassVar[int]
    IS_URGENT_FIELD_NUMBER: _ClassVar[int]
    AGE_SECONDS_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    kind: str
    summary: str
    cause: str
    advice: str
    is_urgent: bool
    age_seconds: float
    wait: Wait
    def __init__(self, kind: _Optional[str] = ..., summary: _Optional[str] = ..., cause: _Optional[str] = ..., advice: _Optional[str] = ..., is_urgent: _Optional[bool] = ..., age_seconds: _Optional[float] = ..., wait: _Optional[_Union[Wait, _Mapping]] = ...) -> None: ...

class CertificateInUse(_message.Message):
    __slots__ = ("use", "file", "subject", "end_seconds", "begin_seconds")
    USE_FIELD_NUMBER: _ClassVar[int]
    FILE_FIELD_NUMBER: _ClassVar[int]
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    END_SECONDS_FIELD_NUMBER: _ClassVar[int]
    BEGIN_SECONDS_FIELD_NUMBER: _ClassVar[int]
    use: str
    file: str
    subject: str
    end_seconds: int
    begin_seconds: int
    def __init__(self, use: _Optional[str] = ..., file: _Optional[str] = ..., subject: _Optional[str] = ..., end_seconds: _Optional[int] = ..., begin_seconds: _Optional[int] = ...) -> None: ...
