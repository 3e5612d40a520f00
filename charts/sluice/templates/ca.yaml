{{- /* The CA that signs the certificates of the operator and the agents. */}}
{{- $authority := include "sluice.authority" . | fromJson }}
{{- if not .Values.ca.existingSecret }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "sluice.caSecret" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
type: Opaque
stringData:
  ca.crt: {{ $authority.crt | quote }}
  ca.key: {{ $authority.key | quote }}
---
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: sluice-ca
  namespace: {{ .Release.Namespace }}
  labels: {{- include "sluice.labels" . | nindent 4 }}
data:
  ca.crt: {{ $authority.crt | quote }}
