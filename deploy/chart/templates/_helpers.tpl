{{/* `helm upgrade --reuse-values` omits the defaults of values that are newer than the release. The templates therefore
read such a value as (.Values.a).b, and repeat its default. */}}

{{/* The name of the StatefulSet and of the client Service. The pods, and thus the members, are NAME-0, NAME-1, ... */}}
{{- define "raftd.name" -}}
{{ .Release.Name }}{{ if not (contains "raftd" .Release.Name) }}-raftd{{ end }}
{{- end }}

{{/* The DNS domain of the pods. */}}
{{- define "raftd.domain" -}}
{{ include "raftd.name" . }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The DNS name of the client Service. */}}
{{- define "raftd.service" -}}
{{ include "raftd.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The client addresses of the initial members. */}}
{{- define "raftd.endpoints" -}}
{{- range $i := until (int .Values.initialMembers) }}
  {{- if $i }},{{ end }}{{ include "raftd.name" $ }}-{{ $i }}.{{ include "raftd.domain" $ }}:7201
{{- end }}
{{- end }}

{{- define "raftd.account" -}}
{{ (.Values.serviceAccount).name | default (and (.Values.serviceAccount).create (include "raftd.name" .)) | default "default" }}
{{- end }}

{{/* The limits of `retention`, as in age=7d,bytes=5GiB. */}}
{{- define "raftd.retention" -}}
{{- $limits := list }}
{{- range $limit, $value := .Values.retention }}
  {{- if $value }}
    {{- $limits = append $limits (printf "%s=%s" $limit (toJson $value | trimAll `"`)) }}
  {{- end }}
{{- end }}
{{- join "," $limits }}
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
RAFTD_INITIAL_RETENTION: {{ include "raftd.retention" . | quote }}
RAFTD_DOMAIN: {{ include "raftd.domain" . }}
RAFTD_CLUSTER_NAME: {{ $name }}
RAFTD_CLUSTER_ID: {{ quote .Values.clusterId }}
RAFTD_RECOVER: {{ quote .Values.recover }}
RAFTD_RESTORE: {{ quote .Values.restore.from }}
RAFTD_RESTORE_TO: {{ toJson .Values.restore.to }}
RAFTD_RESTORE_UNLESS_SAVED: {{ and .Values.restore.from .Values.backup.into | default "" | quote }}
RAFTD_KAFKA: {{ ternary "9092" "off" .Values.kafka.enabled | quote }}
{{- $external := list }}
{{- range $i, $address := .Values.kafka.external.addresses }}
  {{- $external = append $external (printf "%s-%d=%s" $name $i $address) }}
{{- end }}
RAFTD_KAFKA_EXTERNAL: {{ join "," $external | quote }}
{{- if .Values.tls.secretName }}
{{- /* The first matching entry applies, and a map has no order, so each name must precede the wildcards. */}}
{{- $names := list }}
{{- $wildcards := list }}
{{- range $client, $permissions := .Values.tls.clients }}
  {{- if hasPrefix "*" $client }}
    {{- $wildcards = append $wildcards (printf "%s=%s" $client $permissions) }}
  {{- else }}
    {{- $names = append $names (printf "%s=%s" $client $permissions) }}
  {{- end }}
{{- end }}
RAFTD_TLS_DIR: /etc/raftd/tls
RAFTD_TLS_CLIENTS: {{ concat $names $wildcards | join "," | quote }}
RAFTD_GATEWAY_SIGNING_SECRET_FILE: /etc/raftd/signing/signing-secret
{{- else if .Values.unencrypted }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
RAFTD_LISTEN_EXPOSURE: unencrypted
{{- $hosts := printf "%s,%s.svc,%s.svc.%s" $service $service $service .Values.clusterDomain }}
RAFTD_GATEWAY_HOSTS: {{ prepend (.Values.hosts | default list) $hosts | join "," | quote }}
{{- end }}
{{- end }}

{{/* The fields that all pods have in common. */}}
{{- define "raftd.pod" -}}
# A Service named raftd would otherwise define variables such as RAFTD_PORT, which look like settings.
enableServiceLinks: false
automountServiceAccountToken: false
terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with index $.Values $key }}
{{ $key }}: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The fields of the saver's and the check's pods, which may run only on the nodes that the members may use. */}}
{{- define "raftd.clientPod" -}}
{{ include "raftd.pod" . }}
{{- with (.Values.affinity).nodeAffinity }}
affinity:
  nodeAffinity: {{- toYaml . | nindent 4 }}
{{- end }}
{{- end }}

{{- define "raftd.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* The last items of a container's `env`, and its `envFrom`, for access to the bucket. */}}
{{- define "raftd.s3Env" -}}
{{- $ca := and .Values.s3.caSecretName "/etc/raftd/s3/ca.crt" }}
{{- range $variable, $value := dict "AWS_ENDPOINT_URL_S3" .Values.s3.endpoint "AWS_REGION" .Values.s3.region "AWS_CA_BUNDLE" $ca }}
{{- if $value }}
  - {name: {{ $variable }}, value: {{ quote $value }}}
{{- end }}
{{- end }}
{{- with .Values.s3.secretName }}
envFrom:
  - secretRef: {name: {{ quote . }}}
{{- end }}
{{- end }}

{{- define "raftd.s3Volume" -}}
- name: s3
  secret: {secretName: {{ quote .Values.s3.caSecretName }}, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}

{{/* Rejects the combinations of values that values.schema.json cannot explain. */}}
{{- define "raftd.validate" -}}
{{- $name := include "raftd.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $initial := int .Values.initialMembers }}
{{- $external := len (.Values.kafka.external.addresses | default list) }}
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
  {{- if not (has (include "raftd.retention" $) (list "" (dig "metadata" "annotations" "raftd/retention" "" .))) }}
    {{- fail "retention applies only to a new cluster; keep or clear it, and run `raftctl retention set` in a pod; if the pods have refused the old value, uninstall and install again" }}
  {{- end }}
{{- else }}
  {{- /* No check can ask a cluster that is not running, but a volume shows that its pod may still be a member. */}}
  {{- range $i := untilStep 8 (sub $replicas 1 | int) -1 }}
    {{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name $i) }}
    {{- if and $claim (not $claim.metadata.deletionTimestamp) }}
      {{- fail (printf "the volume %s remains from a larger cluster; set replicas=%d, or delete the volume if its member was removed" $claim.metadata.name (add1 $i)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- /* If a recovery does not set the new ID, the leader enforces this rule. */}}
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
  {{- fail "recover replaces the cluster that clusterId names; set clusterId to a new ID from openssl rand -hex 16" }}
{{- end }}
{{- $hasBucketAccess := or .Values.s3.secretName .Values.s3.serviceAccountName (ne (include "raftd.account" .) "default") }}
{{- if and (or .Values.backup.into .Values.restore.from) (not $hasBucketAccess) }}
  {{- fail "backup.into and restore.from require s3.secretName, or a role in serviceAccount or s3.serviceAccountName" }}
{{- end }}
{{- if and .Values.s3.secretName .Values.s3.serviceAccountName }}
  {{- fail "the key in s3.secretName would override the role of s3.serviceAccountName; clear one of them" }}
{{- end }}
{{- if and .Values.backup.holdMax (not .Values.backup.hold) }}
  {{- fail "backup.holdMax requires backup.hold" }}
{{- end }}
{{- if and .Values.backup.tlsSecretName .Values.unencrypted }}
  {{- fail "backup.tlsSecretName has no effect with unencrypted=true" }}
{{- end }}
{{- if and .Values.restore.to (not .Values.restore.from) }}
  {{- fail "restore.to requires restore.from; after a restore, clear both" }}
{{- end }}
{{- if and .Values.restore.from .Values.clusterId }}
  {{- fail "a restore creates a cluster with a new ID; clear clusterId before a restore, or restore.from after it" }}
{{- end }}
{{- if and .Values.restore.from (eq (trimSuffix "/" .Values.restore.from) (trimSuffix "/" .Values.backup.into)) }}
  {{- fail "backup.into must differ from restore.from, because a restored cluster needs a new prefix" }}
{{- end }}
{{- if and $external (not .Values.kafka.enabled) }}
  {{- fail "kafka.external.addresses requires kafka.enabled=true" }}
{{- else if and $external (lt $external $replicas) }}
  {{- fail (printf "kafka.external.addresses has %d addresses, but each of the %d replicas needs one" $external $replicas) }}
{{- end }}
{{- if and (.Values.serviceAccount).annotations (not .Values.serviceAccount.create) }}
  {{- fail "serviceAccount.annotations requires serviceAccount.create=true" }}
{{- end }}
{{- with (.Values.networkPolicy).clients }}
  {{- if not $.Values.networkPolicy.enabled }}
    {{- fail "networkPolicy.clients has no effect without networkPolicy.enabled=true; set that, or clear the list" }}
  {{- else if and $external (not (contains `"ipBlock":` (toJson .))) }}
    {{- fail "networkPolicy.clients would lock out kafka.external.addresses; add an ipBlock for those clients" }}
  {{- end }}
{{- end }}
{{- if (.Values.podMonitor).enabled }}
  {{- $hasReader := regexMatch "(^|[ +])(monitor|read|admin)($|[ +])" (.Values.tls.clients | default dict | values | join " ") }}
  {{- if and .Values.unencrypted .Values.podMonitor.tlsSecretName }}
    {{- fail "podMonitor.tlsSecretName has no effect with unencrypted=true" }}
  {{- else if and .Values.tls.secretName (not (and .Values.podMonitor.tlsSecretName $hasReader)) }}
    {{- fail "with TLS, Prometheus needs a client certificate; set podMonitor.tlsSecretName, and tls.clients.NAME=monitor for its name" }}
  {{- end }}
  {{- if and (.Values.networkPolicy).clients (not .Values.networkPolicy.prometheus) }}
    {{- fail "networkPolicy.clients could lock out the PodMonitor; also set networkPolicy.prometheus" }}
  {{- end }}
{{- else if (.Values.prometheusRule).enabled }}
  {{- fail "prometheusRule.enabled requires podMonitor.enabled, whose labels the rules select" }}
{{- end }}
{{- include "raftd.rejectUnused" . }}
{{- end }}

{{/* Rejects the values that have no effect because their feature is off. A value is unset if it is empty or has the
default that follows its name here. */}}
{{- define "raftd.rejectUnused" -}}
{{- $features := list
  (list "unencrypted=true" .Values.unencrypted "hosts")
  (list "tls.secretName" .Values.tls.secretName "tls.signingSecretName")
  (list "kafka.external.addresses" .Values.kafka.external.addresses "kafka.external.annotations kafka.external.serviceType=LoadBalancer")
  (list "podMonitor.enabled=true" (.Values.podMonitor).enabled "podMonitor.labels podMonitor.interval=15s podMonitor.tlsSecretName")
  (list "prometheusRule.enabled=true" (.Values.prometheusRule).enabled "prometheusRule.labels prometheusRule.runbookBaseUrl")
  (list "networkPolicy.enabled=true" (.Values.networkPolicy).enabled "networkPolicy.prometheus")
  (list "backup.into" .Values.backup.into "backup.keep backup.hold backup.sse backup.storageClass backup.tlsSecretName") }}
{{- range $feature := $features }}
  {{- range $option := splitList " " (last $feature) }}
    {{- $parts := split "=" $option }}
    {{- $value := $.Values }}
    {{- range splitList "." $parts._0 }}
      {{- $value = index ($value | default dict) . }}
    {{- end }}
    {{- if and $value (not (index $feature 1)) (ne (toString $value) (toString $parts._1)) }}
      {{- fail (printf "%s has no effect without %s; set that, or remove the value from the output of `helm get values` and pass the rest with --values instead of --reuse-values" $parts._0 (first $feature)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
