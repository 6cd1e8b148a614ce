{{- if and .Values.tls.secretName (not .Values.tls.signingSecretName) }}
{{- $name := print (include "raftd.name" .) "-signing" }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace $name -}}
# All gateways sign producer keys with this secret. An upgrade keeps it, because a new secret invalidates those keys.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "raftd.labels" . | nindent 4 }}
data:
  signing-secret: {{ dig "data" "signing-secret" (randAlphaNum 48 | b64enc) $installed | quote }}
{{- end }}
