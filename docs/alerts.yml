# Alerts for Prometheus, over the metrics of raftgate or `raftctl debug metrics`. Each names the command that helps.
groups:
  - name: raftd
    rules:
      - alert: RaftdNoLeader
        expr: max by (cluster) (raftd_leader) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} has no leader, so appends wait"
          description: "raftctl why"
      - alert: RaftdNobodyAnswers
        expr: max by (cluster) (raftd_up) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "no member of {{ $labels.cluster }} answers"
          description: "raftctl why"
      - alert: RaftdNoMetrics
        expr: absent(raftd_up)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "nobody says how any cluster is"
          description: "raftctl start runs raftgate again"
      - alert: RaftdMemberMissing
        expr: raftd_up == 0 or raftd_connected == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.cluster }} is missing; one more may be one too many"
          description: "raftctl why"
      - alert: RaftdGatewayDown
        expr: raftd_gateway_up == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the HTTP gateway of {{ $labels.member }} of {{ $labels.cluster }} is down"
          description: "raftctl start {{ $labels.member }}, on its machine"
      - alert: RaftdAlarm
        expr: raftd_alarm > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.cluster }} reports {{ $labels.name }}"
          description: "raftctl why"
      - alert: RaftdMemberBehind
        expr: raftd_lag_records > 100000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.cluster }} is {{ $value }} records behind"
          description: "raftctl wait caught-up {{ $labels.member }}"
      - alert: RaftdSlowDisk
        expr: raftd_sync_p99_seconds > 0.1  # for an election_timeout of 1 s
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.member }} of {{ $labels.cluster }} takes {{ $value }} s for a sync"
          description: "raftctl doctor, on its machine"
      - alert: RaftdRestarts
        expr: increase(raftd_starts_total[1h]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.cluster }} keeps restarting"
          description: "raftctl logs {{ $labels.member }}"
      - alert: RaftdUnitFailed
        expr: node_systemd_unit_state{name=~"raft(d|gate).*", state="failed"} == 1  # of node_exporter
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} failed on {{ $labels.instance }}"
          description: "systemctl status {{ $labels.name }}, on its machine"
