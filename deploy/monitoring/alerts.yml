# Alerts for each job whose name begins with "kvorum". docs/operating/monitoring.md has the remedies.
groups:
  - name: kvorum
    rules:
      - alert: KvorumMemberDown
        expr: up{job=~"kvorum.*"} == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes."

      - alert: KvorumMajorityDown
        expr: avg by (job) (up{job=~"kvorum.*"}) <= 0.5
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "At least half of the members of {{ $labels.job }} are down."

      - alert: KvorumMemberMissing
        # Service discovery drops the target of a pod that is Pending, so "up" vanishes instead of becoming 0.
        # The other members know how many there should be. The Helm chart compares with its replicas instead.
        expr: |
          count by (job) (up{job=~"kvorum.*"})
          < max by (job) (sum by (job, instance) (etcd_network_known_peers{job=~"kvorum.*"}))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus finds only {{ $value }} of the members of {{ $labels.job }}; look for pods that are Pending."

      - alert: KvorumClusterMissing
        # A job that has lost all targets is remembered for a day. To be alerted for longer, or about a
        # cluster that has never started, add a line such as: or absent(up{job="kvorum-production"})
        expr: |
          group by (job) (last_over_time(up{job=~"kvorum.*"}[1d])) unless on (job) up{job=~"kvorum.*"}
          or on () absent(up{job=~"kvorum.*"})
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: 'Prometheus finds no member of {{ or $labels.job "any Kvorum cluster" }}; look for pods that are Pending.'

      - alert: KvorumNoLeader
        # A member that joins has no leader yet. That is normal while another member has one.
        expr: |
          etcd_server_has_leader{job=~"kvorum.*"} == 0
          unless on (job, instance) (
            kvorum_member_joining{job=~"kvorum.*"} == 1 and on (job) etcd_server_has_leader{job=~"kvorum.*"} == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader."

      - alert: KvorumLinkBroken
        expr: max by (job, From, To) (kvorum_peer_link_broken{job=~"kvorum.*"}) == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.From }} has no working connection to member {{ $labels.To }}; run kvorumctl doctor."

      - alert: KvorumNoFaultTolerance
        # The best connected member knows the most. A cluster with a single voter has no links, and is exempt.
        expr: |
          max by (job) (kvorum_fault_tolerance{job=~"kvorum.*"}) == 0
          and on (job) kvorum_peer_link_broken{job=~"kvorum.*"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The failure of one more voter can stop {{ $labels.job }}; kvorumctl doctor says why."

      - alert: KvorumFrequentElections
        expr: increase(etcd_server_leader_changes_seen_total{job=~"kvorum.*"}[15m]) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees frequent leader changes."

      - alert: KvorumCallsFail
        expr: |
          sum by (job, instance) (rate(grpc_server_handled_total{job=~"kvorum.*", grpc_type="unary",
            grpc_code=~"Internal|Unavailable|DataLoss|DeadlineExceeded|ResourceExhausted"}[5m]))
          / sum by (job, instance) (rate(grpc_server_handled_total{job=~"kvorum.*", grpc_type="unary"}[5m])) > 0.02
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "More than 2 % of the calls to {{ $labels.instance }} fail."

      - alert: KvorumSlowDisk
        expr: |
          histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~"kvorum.*"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a high fsync latency on its write-ahead log: its disk is slow, or it is short of CPU."

      - alert: KvorumApplyBacklog
        expr: |
          etcd_server_proposals_committed_total{job=~"kvorum.*"}
          - etcd_server_proposals_applied_total{job=~"kvorum.*"} > 2500
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} applies entries too slowly."

      - alert: KvorumLiveDataHigh
        expr: kvorum_problem{job=~"kvorum.*", kind="quota-live-data"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Live data is filling the quota of {{ $labels.instance }}; kvorumctl doctor names the largest prefix."

      - alert: KvorumQuotaUseHigh
        # In a mixed cluster, members of etcd have only the second metric.
        expr: |
          (kvorum_quota_used_bytes{job=~"kvorum.*"} or etcd_mvcc_db_total_size_in_use_in_bytes{job=~"kvorum.*"})
          / (etcd_server_quota_backend_bytes{job=~"kvorum.*"} > 0) > 0.8
          unless on (job, instance) kvorum_problem{job=~"kvorum.*", kind="quota-live-data"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Keys and their history take more than 80 % of the quota of {{ $labels.instance }}; run kvorumctl du."

      - alert: KvorumDatabaseAlmostFull
        # Without the label kind, the alert continues when one condition takes over from another.
        expr: |
          max without (kind) (
            (kvorum_quota_used_bytes{job=~"kvorum.*"} or etcd_mvcc_db_total_size_in_use_in_bytes{job=~"kvorum.*"})
            / (etcd_server_quota_backend_bytes{job=~"kvorum.*"} > 0) > 0.95
            or kvorum_problem{job=~"kvorum.*", kind="quota-live-data-critical"} == 1
            or kvorum_quota_alarm{job=~"kvorum.*"} == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes because of the quota, or is about to; run kvorumctl doctor."

      - alert: KvorumArchiveBehind
        expr: min by (job) (kvorum_archive_lag_seconds{job=~"kvorum.*"}) > 60
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The archive of {{ $labels.job }} is {{ $value | humanizeDuration }} behind."

      - alert: KvorumDataDamaged
        # With --auto-repair, damage is an alert only if it lasts: see KvorumRepairStuck.
        expr: |
          kvorum_problem{job=~"kvorum.*", kind="members-differ"} == 1
          or (kvorum_problem{job=~"kvorum.*", kind="damage"} == 1
            unless on (job, instance) kvorum_auto_repair_enabled{job=~"kvorum.*"} == 1)
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found damaged or different data; kvorumctl doctor names the remedy."

      - alert: KvorumTwoHistories
        expr: kvorum_problem{job=~"kvorum.*", kind="history"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has met a member with another history; both may accept writes until you stop one."

      - alert: KvorumDirectoryReplaced
        expr: kvorum_problem{job=~"kvorum.*", kind="directory"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The directory of {{ $labels.instance }} was replaced; run kvorumctl doctor before you restart it."

      - alert: KvorumRepairStuck
        expr: |
          max by (job, instance) (
            (kvorum_problem{job=~"kvorum.*", kind=~"damage|repair"}
              and on (job, instance) kvorum_auto_repair_enabled{job=~"kvorum.*"} == 1)
            or kvorum_problem{job=~"kvorum.*", kind="join"}
            or kvorum_member_joining{job=~"kvorum.*"}) == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is still waiting to join or to be repaired; its log says why."

      - alert: KvorumRepairLimit
        expr: kvorum_problem{job=~"kvorum.*", kind="repair-limit"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} keeps failing, so the member is no longer repaired."

      - alert: KvorumRepeatedRepairs
        expr: kvorum_recent_repairs{job=~"kvorum.*"} >= 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} was repaired {{ $value }} times within a day; check its disk."

      - alert: KvorumScrubOverdue
        # A member that was stopped for days scrubs within the hour after its start.
        expr: kvorum_problem{job=~"kvorum.*", kind="scrub-overdue"} == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not completed a scrub for two intervals."

      - alert: KvorumCertificateExpiresSoon
        # The member chooses the time in proportion to the certificate's lifetime.
        expr: kvorum_problem{job=~"kvorum.*", kind="certificate-expiry"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A certificate or CA of {{ $labels.instance }} is due for renewal; its log names the file."

      - alert: KvorumCertificateExpiryImminent
        expr: kvorum_problem{job=~"kvorum.*", kind="certificate-expiry-imminent"} == 1
        labels: {severity: critical}
        annotations:
          summary: "A certificate or CA of {{ $labels.instance }} has expired or is about to; its log names the file."

      - alert: KvorumClientCertificateExpiresSoon
        expr: kvorum_problem{job=~"kvorum.*", kind="client-certificate-expiry"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A client of {{ $labels.instance }} has a certificate that is due for renewal; the log names the client."

      - alert: KvorumProblem
        expr: |
          kvorum_problem{job=~"kvorum.*", kind!~"damage|members-differ|scrub-overdue|join|repair|repair-limit|history|directory",
            kind!~"certificate-expiry|certificate-expiry-imminent|client-certificate-expiry",
            kind!~"quota-live-data|quota-live-data-critical"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has the problem {{ $labels.kind }}; kvorumctl doctor names its cause."

      - alert: KvorumAuditLinesLost
        expr: increase(kvorum_audit_lost_lines_total{job=~"kvorum.*"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} loses lines of its audit log."

      - alert: KvorumMemoryPoolAlmostFull
        expr: |
          kvorum_memory_pool_used_bytes{job=~"kvorum.*", pool!="raft_log"}
          / kvorum_memory_pool_limit_bytes{job=~"kvorum.*"} > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The memory pool {{ $labels.pool }} of {{ $labels.instance }} is almost full."

      - alert: KvorumConnectionsClosed
        expr: increase(kvorum_memory_pool_closed_connections_total{job=~"kvorum.*"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has closed connections, because the memory pool {{ $labels.pool }} was full."

      - alert: KvorumProcessorBusy
        expr: rate(process_cpu_seconds_total{job=~"kvorum.*"}[5m]) > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 90 % of a CPU core."

      - alert: KvorumFewFileDescriptors
        expr: process_open_fds{job=~"kvorum.*"} / process_max_fds{job=~"kvorum.*"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 80 % of its file descriptors."
