apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "raftd.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "raftd.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "raftd.selector" . | nindent 6 }}
