# Prometheus alerting rules for the metrics from raftgate or `raftctl debug metrics`. The severity `critical` pages.
# Scrape every machine. Several machines report the same member, so each rule combines their reports.
#
# The labels namespace, job and cluster identify an installation; namespace is absent outside Kubernetes. Every
# `by` and `on` lists them, so that a healthy installation cannot hide a sick one.
#
# An incident should page once, so a rule yields to the alerts that name the cause more exactly. Prometheus evaluates
# a group in order, and a rule that reads ALERTS must follow the rules that it names.
#
# Each runbook_url is relative to docs/guides/.
groups:
  - name: raftd
    rules:
      # A recovered cluster has the name of the cluster that it replaced, whose machines can return at any time. These
      # rules find the targets that do not describe the current cluster.
      - record: ignored:raftd_up
        # The chart omits this rule, which must remain the first.
        labels: {reason: stale}
        expr: >-
          group by (namespace, job, instance) (
          raftd_up and on (namespace, job, instance) time() - node_textfile_mtime_seconds{file=~".*raftd.prom"} > 300)
      - record: fresh:raftd_replaced_cluster_info
        expr: raftd_replaced_cluster_info unless on (namespace, job, instance) ignored:raftd_up{reason="stale"}
      - record: ignored:raftd_up
        # This needs a report from the new cluster, so that the old one is monitored as soon as a recovery is undone.
        labels: {reason: replaced}
        expr: >-
          group by (namespace, job, instance) (
          raftd_cluster_info and on (namespace, job, cluster, cluster_id) fresh:raftd_replaced_cluster_info)
      - record: ignored:raftd_up
        # A target reports no ID if no member responds. It then counts only if it reaches the members that the
        # recovered cluster reaches.
        labels: {reason: unidentified}
        expr: >-
          group by (namespace, job, instance) (
          raftd_up == 0 and on (namespace, job, cluster, member)
          (raftd_up == 1 and on (namespace, job, instance) fresh:raftd_replaced_cluster_info)
          unless on (namespace, job, instance) raftd_cluster_info)
      - record: ignored:raftd_up
        # Prometheus may be unable to scrape the new cluster, but an old machine finds it at a member's address. One
        # wrong address is no reason to ignore members that respond, except that they cannot end RaftdNoMetrics.
        labels: {reason: displaced}
        expr: >-
          group by (namespace, job, instance) (
          raftd_wrong_cluster == 1
          unless on (namespace, job, instance) fresh:raftd_replaced_cluster_info
          unless on (namespace, job, instance)
          (raftd_up == 1 unless on (namespace, job, cluster) ALERTS{alertname="RaftdNoMetrics", alertstate="firing"}))

      # The alerts read these copies, which omit the ignored targets.
      - record: current:raftd_accepts_appends
        expr: raftd_accepts_appends unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_alarm
        expr: raftd_alarm unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_backup_failing
        expr: raftd_backup_failing unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_backup_lag_seconds
        expr: raftd_backup_lag_seconds unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_backup_lsn
        expr: raftd_backup_lsn unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_cluster_info
        expr: raftd_cluster_info unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_commit_lsn
        expr: raftd_commit_lsn unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_connected
        expr: raftd_connected unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_cursor_lag_records
        expr: raftd_cursor_lag_records unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_cursor_lag_seconds
        expr: raftd_cursor_lag_seconds unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_cursor_trimmed
        expr: raftd_cursor_trimmed unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_disk_available_bytes
        expr: raftd_disk_available_bytes unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_disk_full_seconds
        expr: raftd_disk_full_seconds unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_disk_size_bytes
        expr: raftd_disk_size_bytes unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_failures_tolerated
        expr: raftd_failures_tolerated unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_gateway_up
        expr: raftd_gateway_up unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_kafka_coordinator_up
        expr: raftd_kafka_coordinator_up unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_lag_seconds
        expr: raftd_lag_seconds unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_starts_total
        expr: raftd_starts_total unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_sync_p99_seconds
        expr: raftd_sync_p99_seconds unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_up
        expr: raftd_up unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_voters
        expr: raftd_voters unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftgate_lease_missing
        expr: raftgate_lease_missing unless on (namespace, job, instance) ignored:raftd_up
      - record: current:raftd_backup_timestamp_seconds
        # The copy also has the cluster's ID, if the target reports one.
        expr: >-
          (raftd_backup_timestamp_seconds * on (namespace, job, cluster, instance) group_left (cluster_id)
          raftd_cluster_info or on (namespace, job, cluster, instance) raftd_backup_timestamp_seconds)
          unless on (namespace, job, instance) ignored:raftd_up

      - alert: RaftdNoMetrics
        # The first part detects the loss of one installation while others are still monitored.
        expr: >-
          (group by (namespace, job, cluster) (last_over_time(raftd_up[1d]))
          unless on (namespace, job, cluster) current:raftd_up)
          or absent_over_time(raftd_up[1d])
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No raftd metrics are being collected{{ with $labels.cluster }} from {{ . }}{{ end }}"
          description: >-
            The cluster may be down. Read the error of its targets in Prometheus. Status 401 means that the token is no
            longer valid, as after a restore or a recovery. Machines of a replaced cluster do not count.
          runbook_url: runbook.md#metrics-are-missing
      - alert: RaftdNobodyAnswers
        expr: max by (namespace, job, cluster) (current:raftd_up) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "No member of {{ $labels.cluster }} is responding"
          description: "Run `raftctl why`, and read the members' logs to find out why they are down."
          runbook_url: runbook.md#there-is-no-leader
      - alert: RaftdQuorumLost
        expr: >-
          group by (namespace, job, cluster) (current:raftd_alarm{name="quorum_lost"})
          unless on (namespace, job, cluster) current:raftd_accepts_appends == 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "A majority of the voters of {{ $labels.cluster }} have lost their data"
          description: "Appends have stopped. Do not delete any volume. Run `raftctl why` on a surviving member."
          runbook_url: runbook.md#the-quorum-is-lost
      - alert: RaftdNoLeader
        expr: >-
          max by (namespace, job, cluster) (current:raftd_connected) == 0
          and on (namespace, job, cluster) current:raftd_up == 1
          unless on (namespace, job, cluster) ALERTS{alertname="RaftdQuorumLost"}
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} has no leader and cannot commit appends"
          description: "Run `raftctl why` to find out why no leader is elected."
          runbook_url: runbook.md#there-is-no-leader
      - alert: RaftdAppendsRefused
        # An isolated machine reports 0, so all machines must agree. The rule does not require a leader, so that it
        # also covers a cluster whose leader comes and goes.
        expr: >-
          max by (namespace, job, cluster) (current:raftd_accepts_appends) == 0
          unless on (namespace, job, cluster)
          ALERTS{alertname=~"RaftdNobodyAnswers|RaftdQuorumLost|RaftdNoLeader", alertstate="firing"}
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} is refusing appends"
          description: "The usual cause is full or failed disks. Run `raftctl why` for a suggested fix."
          runbook_url: runbook.md#appends-are-refused
      - alert: RaftdDiskFullSoon
        # A member forgets its forecast when it restarts, so less than 5% and less than 1 GiB of space also counts.
        # The members' disks fill up together, so there is one alert for all of them. A failed disk has no space
        # available either, but it is the failure of one member.
        expr: >-
          group by (namespace, job, cluster) (
          current:raftd_disk_full_seconds < 6 * 3600
          or current:raftd_disk_available_bytes < clamp_max(0.05 * current:raftd_disk_size_bytes, 2 ^ 30)
          unless on (namespace, job, cluster, member) current:raftd_alarm{name=~"disk_failed|log_removed"})
          unless on (namespace, job, cluster) ALERTS{alertname="RaftdAppendsRefused", alertstate="firing"}
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A disk of {{ $labels.cluster }} is almost full, or will be full within 6 hours"
          description: "Appends stop when the disks are full. Run `raftctl why`, and free or add space."
          runbook_url: runbook.md#a-disk-is-filling-up
      - alert: RaftdDiskFilling
        expr: >-
          min by (namespace, job, cluster) (current:raftd_disk_full_seconds) < 7 * 86400
          unless on (namespace, job, cluster)
          ALERTS{alertname=~"RaftdDiskFullSoon|RaftdAppendsRefused", alertstate="firing"}
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "A disk of {{ $labels.cluster }} will be full in {{ $value | humanizeDuration }}"
          description: "Run `raftctl why`, and set a retention policy or add space."
          runbook_url: runbook.md#a-disk-is-filling-up
      - alert: RaftdDiverged
        expr: group by (namespace, job, cluster) (current:raftd_alarm{name=~"chain_mismatch|state_mismatch"})
        labels: {severity: critical}
        annotations:
          summary: "The members of {{ $labels.cluster }} have diverged"
          description: "Do not delete any data. Run `raftctl verify --deep` to find the member that differs."
          runbook_url: runbook.md#members-have-diverged
      - alert: RaftdIdentityChanged
        # The rule ignores `instance`, because a new cluster can have new addresses. The alert ends a day after the
        # last report of the old ID.
        expr: >-
          count by (namespace, job, cluster) (
          group by (namespace, job, cluster, cluster_id) (last_over_time(current:raftd_cluster_info[1d]))) > 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} has had {{ $value }} different cluster IDs within a day"
          description: >-
            Unless you restored or recovered it, the cluster may have started again without its records, or two clusters
            have the same labels. Run `raftctl status`.
          runbook_url: runbook.md#the-clusters-identity-has-changed
      - alert: RaftdOldMember
        # If the new cluster stops reporting, the old one is no longer ignored and ends the other alerts, so this rule
        # remembers the recovery for a day.
        expr: >-
          group by (namespace, job, cluster) (
          (current:raftd_alarm{name="old_member"}
          or raftd_cluster_info
          and on (namespace, job, cluster, cluster_id) last_over_time(fresh:raftd_replaced_cluster_info[1d]))
          unless on (namespace, job, instance) ignored:raftd_up{reason="stale"})
        labels: {severity: critical}
        annotations:
          summary: "A member of the cluster that {{ $labels.cluster }} replaced in a recovery has returned"
          description: "Two clusters may have accepted appends. Run `raftctl why`, and keep the old member's data."
          runbook_url: runbook.md#an-old-member-has-returned
      - alert: RaftdBackupNotRestorable
        # Members forget the saver when they restart, so the rule searches the earlier samples for one. RaftdNoBackup
        # fires before those samples are too old.
        expr: >-
          (group by (namespace, job, cluster) (last_over_time(current:raftd_backup_failing[28h]))
          unless on (namespace, job, cluster) current:raftd_backup_lsn)
          and on (namespace, job, cluster) current:raftd_connected == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The continuous backup of {{ $labels.cluster }} has no confirmed point to restore"
          description: "Run `raftctl why`. Check that the saver is running, and read its log."
          runbook_url: runbook.md#the-backup-is-not-working
      - alert: RaftdKafkaUnavailable
        expr: >-
          max by (namespace, job, cluster) (current:raftd_kafka_coordinator_up) == 0
          unless on (namespace, job, cluster) max by (namespace, job, cluster) (current:raftd_accepts_appends) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} has no Kafka broker, or no coordinator for some consumer groups"
          description: "Run `raftctl why` for an explanation and a suggested fix."
          runbook_url: runbook.md#a-gateway-is-down
      - alert: RaftdConsumerTrimmed
        # One trim can pass many cursors, so there is one alert for all of them. Only the leader reports cursors, and a
        # new leader has to find some losses again, so the rule also searches the earlier samples.
        expr: max by (namespace, job, cluster) (max_over_time(current:raftd_cursor_trimmed[10m])) == 1
        labels: {severity: critical}
        annotations:
          summary: "Records of {{ $labels.cluster }} were trimmed before a consumer processed them"
          description: >-
            Run `raftctl why` to find the cursors, and move them with `raftctl cursor set`. A cursor of the entire log
            with `--hold` protects records in the future.
          runbook_url: runbook.md#a-consumer-is-behind
      - alert: RaftdMemberMissing
        # At least half of the machines must agree, so that one isolated machine does not blame the others.
        expr: >-
          avg by (namespace, job, cluster, member) (current:raftd_up * current:raftd_connected) <= 0.5
          and on (namespace, job, cluster) current:raftd_connected == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.cluster }} is down or disconnected"
          description: "Run `raftctl why` to diagnose the member."
          runbook_url: runbook.md#a-member-is-down
      - alert: RaftdNoFailureTolerated
        expr: >-
          max by (namespace, job, cluster) (current:raftd_failures_tolerated) == 0
          and on (namespace, job, cluster) current:raftd_voters >= 3
          and on (namespace, job, cluster) current:raftd_accepts_appends == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} stops accepting appends if one more voter fails"
          description: "Do not restart or evict a working member. Run `raftctl why` to find the failed voters."
          runbook_url: runbook.md#a-member-is-down
      - alert: RaftdRestarts
        expr: max by (namespace, job, cluster, member) (increase(current:raftd_starts_total[1h])) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.cluster }} keeps restarting"
          description: "Read the member's log to find out why it exits."
          runbook_url: runbook.md#a-member-is-down
      - alert: RaftdGatewayDown
        # The cluster does not know a gateway that has never registered, so the second part uses the gateway's own
        # report. Neither part applies without a leader.
        expr: >-
          (avg by (namespace, job, cluster, member) (current:raftd_gateway_up) <= 0.5
          and on (namespace, job, cluster) current:raftd_connected == 1)
          or (current:raftgate_lease_missing == 1
          unless on (namespace, job, instance)
          (current:raftd_up unless on (namespace, job, cluster) current:raftd_connected == 1))
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ or $labels.member $labels.instance }} is down or cut off from the leader"
          description: "Run `raftctl why`, and read the gateway's log."
          runbook_url: runbook.md#a-gateway-is-down
      - alert: RaftdAlarm
        # The alarms that have their own alert are left out.
        expr: >-
          group by (namespace, job, cluster, name, limit, client)
          (current:raftd_alarm{name!~"quorum_lost|chain_mismatch|state_mismatch|old_member"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.cluster }} has the alarm {{ $labels.name }}{{ with $labels.limit }} for {{ . }}{{ end }}{{ with
            $labels.client }} of client {{ . }}{{ end }}
          description: "Run `raftctl why` for an explanation and a suggested fix."
          runbook_url: runbook.md#a-member-has-an-alarm
      - alert: RaftdNoBackup
        # A member forgets its last backup when it restarts, so the rule also searches the earlier samples that have the
        # current cluster ID.
        expr: >-
          time() - max by (namespace, job, cluster) (
          max_over_time(current:raftd_backup_timestamp_seconds[26h])
          and on (namespace, job, cluster, cluster_id) current:raftd_backup_timestamp_seconds) > 26 * 3600
          and on (namespace, job, cluster) current:raftd_commit_lsn > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} has no backup from the last 26 hours"
          description: "Check the job or the saver that takes the backups, and read its log."
          runbook_url: runbook.md#the-backup-is-not-working
      - alert: RaftdBackupFailing
        # A machine that the saver cannot reach reports a failure and a growing lag, so all machines must agree.
        expr: >-
          (min by (namespace, job, cluster) (current:raftd_backup_failing) == 1
          or min by (namespace, job, cluster) (current:raftd_backup_lag_seconds) > 60)
          and on (namespace, job, cluster) current:raftd_backup_lsn
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The continuous backup of {{ $labels.cluster }} has a problem, or is more than a minute behind"
          description: "An earlier point is still restorable. Run `raftctl why`, and read the saver's log."
          runbook_url: runbook.md#the-backup-is-not-working
      - alert: RaftdMemberBehind
        expr: max by (namespace, job, cluster, member) (current:raftd_lag_seconds) >= 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.cluster }} is {{ $value | humanizeDuration }} behind"
          description: "Run `raftctl status` repeatedly to see whether the member is catching up."
          runbook_url: runbook.md#a-member-is-slow
      - alert: RaftdSlowDisk
        # The limit assumes an election_timeout of 1 s.
        expr: max by (namespace, job, cluster, member) (current:raftd_sync_p99_seconds) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The p99 disk sync latency of {{ $labels.member }} of {{ $labels.cluster }} is {{ $value }} s"
          description: "Run `raftctl doctor` where the member runs to measure the disk."
          runbook_url: runbook.md#a-member-is-slow
      - alert: RaftdConsumerLag
        expr: >-
          group by (namespace, job, cluster, cursor)
          (current:raftd_cursor_lag_seconds > 300 or current:raftd_cursor_lag_records > 1000000)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The consumer{{ with $labels.cursor }} {{ . }}{{ end }} of {{ $labels.cluster }} is over 5 minutes or a
            million records behind
          description: "Run `raftctl cursor list` repeatedly to see whether the consumer is catching up."
          runbook_url: runbook.md#a-consumer-is-behind
  # These rules use metrics that do not come from raftd. The chart omits them.
  - name: raftd-machines
    rules:
      - alert: RaftdNeverScraped
        # Only the job's name can identify an installation that has never reported. The chart does not need this rule,
        # because it limits RaftdNoMetrics to one installation.
        expr: >-
          max by (namespace, job) (up{job=~".*raftd.*"}) == 0
          unless on (namespace, job) last_over_time(raftd_up[1d])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape any target of the job {{ $labels.job }}"
          description: "No alert covers this installation. Read the error of its targets in Prometheus."
          runbook_url: runbook.md#metrics-are-missing
      - alert: RaftdMetricsStale
        expr: time() - node_textfile_mtime_seconds{file=~".*raftd.prom"} > 300
        labels: {severity: warning}
        annotations:
          summary: "The raftd metrics of {{ $labels.instance }} are no longer updated"
          description: "Run the command that writes raftd.prom on that machine to see the error."
          runbook_url: runbook.md#metrics-are-missing
      - alert: RaftdUnitFailed
        expr: node_systemd_unit_state{name=~"raft(d|gate).*", state="failed"} == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} failed on {{ $labels.instance }}"
          description: "Read the log of that unit."
          runbook_url: runbook.md#a-member-is-down
