{{- $name := include "raftd.name" . }}
{{- if (.Values.podMonitor).enabled }}
# Scrapes each member's pod, including those that are not ready. The Host header is the pod's IP address.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- merge (include "raftd.labels" . | fromYaml) (.Values.podMonitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "raftd.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      interval: {{ .Values.podMonitor.interval | default "15s" }}
      relabelings: [{action: replace, targetLabel: job, replacement: {{ quote $name }}}]
      {{- with .Values.podMonitor.tlsSecretName }}
      scheme: https
      tlsConfig:
        serverName: {{ include "raftd.service" $ }}
        ca: {secret: {name: {{ quote . }}, key: ca.crt}}
        cert: {secret: {name: {{ quote . }}, key: tls.crt}}
        keySecret: {name: {{ quote . }}, key: tls.key}
      {{- end }}
{{- end }}
{{- if (.Values.prometheusRule).enabled }}
{{- $scope := printf "namespace=%q,job=%q" .Release.Namespace $name }}
{{- $group := first (.Files.Get "alerts.yml" | fromYaml).groups }}
{{- $_ := set $group "rules" (rest $group.rules) }}{{/* The first rule needs the node exporter. */}}
{{- range $rule := $group.rules }}
  {{- /* Each metric gets the scope as a selector, which is then joined with any selector that follows it. */}}
  {{- $scoped := regexReplaceAll `\b(raftd_\w+|raftgate_\w+|ALERTS)` $rule.expr (printf "${0}{%s}" $scope) }}
  {{- $_ := set $rule "expr" (replace (print $scope "}{") (print $scope ",") $scoped) }}
  {{- with and $rule.alert $.Values.prometheusRule.runbookBaseUrl }}
    {{- $_ := set $rule.annotations "runbook_url" (print (trimSuffix "/" .) "/" $rule.annotations.runbook_url) }}
  {{- end }}
{{- end }}
---
# The first group of alerts.yml, limited to the metrics from this release's PodMonitor.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- merge (include "raftd.labels" . | fromYaml) (.Values.prometheusRule.labels | default dict) | toYaml | nindent 4 }}
spec:
  groups: {{- list $group | toYaml | nindent 4 }}
{{- end }}
