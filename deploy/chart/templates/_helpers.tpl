{{/* The name of the StatefulSet and of the client Service. The pods, and thus the members, are NAME-0, NAME-1, ... */}}
{{- define "raftd.name" -}}
{{ .Release.Name }}{{ if not (contains "raftd" .Release.Name) }}-raftd{{ end }}
{{- end }}

{{/* The DNS domain of the pods. */}}
{{- define "raftd.domain" -}}
{{ include "raftd.name" . }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "raftd.selector" -}}
app.kubernetes.io/name: raftd
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "raftd.labels" -}}
{{ include "raftd.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "raftd.clientPorts" -}}
- {name: client, port: 7201}
- {name: http, port: 7301}
{{- if .Values.kafka.enabled }}
- {name: kafka, port: 9092}
{{- end }}
{{- end }}

{{/* The environment of every pod, as a map. Nothing here may depend on `replicas`, or scaling would restart all pods. */}}
{{- define "raftd.env" -}}
{{- $name := include "raftd.name" . }}
{{- $initial := list }}
{{- range until (int .Values.initialMembers) }}
  {{- $initial = append $initial (printf "%s-%d" $name .) }}
{{- end -}}
RAFTD_INITIAL_MEMBERS: {{ join "," $initial }}
RAFTD_DOMAIN: {{ include "raftd.domain" . }}
RAFTD_CLUSTER_NAME: {{ $name }}
RAFTD_CLUSTER_ID: {{ quote .Values.clusterId }}
RAFTD_RECOVER: {{ quote .Values.recover }}
RAFTD_KAFKA: {{ ternary "9092" "off" .Values.kafka.enabled | quote }}
{{- $external := list }}
{{- range $i, $address := .Values.kafka.external.addresses }}
  {{- $external = append $external (printf "%s-%d=%s" $name $i $address) }}
{{- end }}
RAFTD_KAFKA_EXTERNAL: {{ join "," $external | quote }}
{{- if .Values.tls.secretName }}
{{- $clients := list }}
{{- range $client, $permissions := .Values.tls.clients }}
  {{- $clients = append $clients (printf "%s=%s" $client $permissions) }}
{{- end }}
RAFTD_TLS_DIR: /etc/raftd/tls
RAFTD_TLS_CLIENTS: {{ join "," $clients | quote }}
RAFTD_GATEWAY_SIGNING_SECRET_FILE: /etc/raftd/signing/signing-secret
{{- else if .Values.unencrypted }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
RAFTD_LISTEN_EXPOSURE: unencrypted
{{- $hosts := printf "%s,%s.svc,%s.svc.%s" $service $service $service .Values.clusterDomain }}
RAFTD_GATEWAY_HOSTS: {{ prepend (.Values.hosts | default list) $hosts | join "," | quote }}
{{- end }}
{{- end }}

{{/* Rejects the combinations of values that values.schema.json cannot explain. */}}
{{- define "raftd.validate" -}}
{{- $name := include "raftd.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $initial := int .Values.initialMembers }}
{{- $external := len .Values.kafka.external.addresses }}
{{- if not .Values.image.repository }}
  {{- fail "image.repository is not set; build the image with `docker build`, and push it to your registry" }}
{{- end }}
{{- if and .Values.tls.secretName .Values.unencrypted }}
  {{- fail "tls.secretName and unencrypted=true contradict each other; set only one" }}
{{- else if not (or .Values.tls.secretName .Values.unencrypted) }}
  {{- fail "set tls.secretName, or set unencrypted=true to give all permissions to anyone who can reach the pods" }}
{{- end }}
{{- if and .Values.tls.clients .Values.unencrypted }}
  {{- fail "tls.clients has no effect with unencrypted=true; set tls.secretName instead" }}
{{- end }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) }}
  {{- fail (printf "%s must start with a letter and have at most 52 characters and no dots; choose another release name" $name) }}
{{- end }}
{{- if lt $replicas $initial }}
  {{- fail (printf "replicas (%d) is less than initialMembers (%d); for a smaller new cluster, lower both" $replicas $initial) }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- $installed := dig "metadata" "annotations" "raftd/initial-members" (toString $initial) . }}
  {{- if ne $installed (toString $initial) }}
    {{- fail (printf "initialMembers must remain %s; to scale the cluster, change only replicas" $installed) }}
  {{- end }}
{{- end }}
{{- /* The ID of a recovered cluster is not known in advance. Until it is set, the leader enforces this rule. */}}
{{- if and (gt $replicas (mul 2 $initial)) (not .Values.clusterId) (not .Values.recover) }}
  {{- fail (printf "%d members have a quorum without the %d initial members, whose blank volumes could then create a second cluster; install at most %d members, and then set clusterId" $replicas $initial (mul 2 $initial)) }}
{{- end }}
{{- if and (eq $initial 1) (gt $replicas 1) (not .Values.clusterId) (not .Values.recover) }}
  {{- fail "a single initial member would create a second cluster if it lost its volume; install one member, and then set clusterId" }}
{{- end }}
{{- if and .Values.recover (not (regexMatch (printf "^%s-[0-9]+:" $name) .Values.recover)) }}
  {{- fail (printf "recover must start with the name of a pod, such as %s-0" $name) }}
{{- end }}
{{- if and .Values.clusterId (hasSuffix .Values.clusterId .Values.recover) }}
  {{- fail "recover replaces the cluster that clusterId names; clear clusterId, and set it to the new ID afterward" }}
{{- end }}
{{- if and $external (not .Values.kafka.enabled) }}
  {{- fail "kafka.external.addresses requires kafka.enabled=true" }}
{{- else if and $external (lt $external $replicas) }}
  {{- fail (printf "kafka.external.addresses has %d addresses, but each of the %d replicas needs one" $external $replicas) }}
{{- end }}
{{- end }}
